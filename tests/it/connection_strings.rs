//! Tests that `database.url` means to hookgate what it means to `psql`, against real servers.

mod failover;

use std::os::unix::fs::PermissionsExt;

use crate::support::ports::free_port;
use crate::support::postgres_clusters::PostgresClusters;
use crate::support::skipped::skipped;

/// Each role can log in in one way only, so a connection that works shows how it was made.
const ROLES: &str = "
    create role app superuser login password 'p@ss w/rd';
    create role tls superuser login password 'pw';
    create role plain superuser login password 'pw';
    create role clear superuser login password 'pw';
    create role cert superuser login;
    create role open superuser login;
    set password_encryption = md5;
    create role old superuser login password 'pw';
    create database \"a b\";
    create database latin encoding 'LATIN1' template template0;
    create database ascii encoding 'SQL_ASCII' template template0;";

const ACCESS: &str = "
local     all postgres  trust
local     all app       scram-sha-256
host      all app   all scram-sha-256
hostssl   all tls   all scram-sha-256
hostnossl all plain all scram-sha-256
host      all clear all password
host      all old   all md5
hostssl   all cert  all cert
host      all open  all trust";

/// `manual` is made as in Postgres' manual. `forged` is issued by a certificate that is no authority.
const CERTIFICATES: &str = r#"
    umask 077
    key='-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    own() { openssl req -new -x509 $key -days 9 -subj "/CN=$2" -keyout $1.key -out $1.crt; }
    issue() {
        openssl req -new ${6:-$key} -subj "/CN=$3" -keyout $1.key -out $1.csr
        echo "$4" >extensions
        openssl x509 -req -in $1.csr -days ${5:-9} -CA $2.crt -CAkey $2.key -CAcreateserial ${4:+-extfile extensions} -out $1.crt
        [ $2 = root ] || cat $2.crt >>$1.crt
    }
    own root root; own stranger root; own self localhost
    issue middle root middle basicConstraints=CA:TRUE
    issue san root 127.0.0.2 subjectAltName=DNS:localhost,DNS:*.db.test
    issue other root localhost subjectAltName=DNS:other.test
    issue manual root localhost '' 9 '-nodes -newkey rsa:2048'
    issue chained middle localhost
    issue forged other localhost
    issue client root cert
    openssl pkey -in client.key -aes256 -passout pass:pw -out locked.key
    touch index; echo 01 >number
    printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\ndefault_crl_days=9\n' >ca.cnf
    ca='openssl ca -config ca.cnf -cert root.crt -keyfile root.key'
    $ca -gencrl -out empty.crl; $ca -revoke san.crt; $ca -gencrl -out san.crl
    cp san.crt server.crt; cp san.key server.key
"#;

const WORKS: &str = "";

/// A connection string, and a part of hookgate's refusal. Words in capitals before the string are variables. `16 ` in
/// front is the first `psql` that knows the string.
type Case = (&'static str, &'static str);

const FORMS: &[Case] = &[
    (
        "postgresql://app:p%40ss%20w%2Frd@localhost:{port}/a%20b",
        WORKS,
    ),
    (
        "host=localhost port = {port} user=app password='p@ss w/rd' dbname=a\\ b",
        WORKS,
    ),
    (
        "postgres://app:p%40ss%20w%2Frd@/postgres?host={folder}&port={port}&sslmode=require",
        WORKS,
    ),
    (
        "PGHOST={folder} PGPORT={port} PGUSER=postgres postgresql://",
        WORKS,
    ),
    (
        "PGPORT=1 PGPASSWORD=pw postgres://tls@127.0.0.1:{port}/postgres",
        WORKS,
    ),
    (
        "{at} user=open hostaddr=127.0.0.1 host=nowhere.test keepalives_idle=30 tcp_user_timeout=9000",
        WORKS,
    ),
    (
        "postgres://open@127.0.0.1:{closed},localhost:{port}/postgres?target_session_attrs=read-write",
        WORKS,
    ),
    (
        "16 {at} user=open host=localhost,127.0.0.1 load_balance_hosts=random",
        WORKS,
    ),
    ("{at} user=open port={closed}", "Connection refused"),
    (
        "{at} user=open port={silent} connect_timeout=2",
        "`connect_timeout`",
    ),
    (
        "{at} user=open target_session_attrs=read-write options=-cdefault_transaction_read_only=on",
        "is read-only",
    ),
    ("{at} user=open dbname=none", "\"none\" does not exist"),
    ("{at} user=app passfile=passwords", WORKS),
    (
        "{at} user=tls passfile=passwords",
        "has no line for this host",
    ),
    ("{at} user=app passfile=readable", "chmod 600"),
    (
        "PGSERVICEFILE=services PGUSER=nobody service=hooks password=pw",
        WORKS,
    ),
    (
        "{at} user=postgres host={folder} requirepeer=root",
        "`requirepeer`",
    ),
];

const LOGINS: &[Case] = &[
    (
        "{at} user=tls password=wrong",
        "the password in `database.url` is wrong",
    ),
    ("{at} user=old password=pw", WORKS),
    ("{at} user=clear password=pw", WORKS),
    ("{at} user=tls password=pw sslmode=disable", "no encryption"),
    ("{at} user=tls password=pw sslmode=allow", WORKS),
    ("{at} user=plain password=pw sslmode=prefer", WORKS),
    (
        "PGSSLMODE=require {at} user=plain password=pw",
        "SSL encryption",
    ),
    (
        "{at} user=tls password=pw sslmode=require channel_binding=require",
        WORKS,
    ),
    (
        "{at} user=plain password=pw sslmode=disable channel_binding=require",
        "`channel_binding=require`",
    ),
    (
        "{at} user=clear password=pw channel_binding=require",
        "`channel_binding=require`",
    ),
    (
        "{at} user=open channel_binding=require",
        "`channel_binding=require`",
    ),
    (
        "16 {at} user=tls password=pw require_auth=scram-sha-256",
        WORKS,
    ),
    (
        "16 {at} user=clear password=pw require_auth=!password",
        "`require_auth`",
    ),
    (
        "16 {at} user=open sslcertmode=require",
        "`sslcertmode=require`",
    ),
    ("{at} user=cert sslcert=client.crt sslkey=client.key", WORKS),
    (
        "{at} user=cert sslcert=client.crt sslkey=locked.key sslpassword=wrong",
        "`openssl pkey",
    ),
];

/// The cases for each certificate of the server.
const CHECKS: &[(&str, &[Case])] = &[
    (
        "san",
        &[
            ("{full}", WORKS),
            ("{full} host=a.db.test hostaddr=127.0.0.1", WORKS),
            (
                "{full} host=a.b.db.test hostaddr=127.0.0.1",
                "has no subjectAltName a.b.db.test",
            ),
            ("{full} host=127.0.0.1", "has no subjectAltName 127.0.0.1"),
            ("{full} host=127.0.0.1 sslmode=verify-ca", WORKS),
            (
                "{full} sslmode=require sslrootcert=stranger.crt",
                "not from a trusted authority",
            ),
            (
                "{full} sslrootcert=missing.crt",
                "missing.crt, can't be read",
            ),
            ("{full} sslcrl=empty.crl", WORKS),
            ("{full} sslcrl=san.crl", "evoked"),
            (
                "{at} user=open sslmode=verify-full",
                "not from a trusted authority",
            ),
            (
                "16 SSL_CERT_FILE=root.crt {at} user=open sslrootcert=system",
                WORKS,
            ),
            (
                "16 SSL_CERT_FILE=stranger.crt {at} user=open sslrootcert=system",
                "not from a trusted authority",
            ),
        ],
    ),
    ("other", &[("{full}", "is for [\"other.test\"]")]),
    (
        "manual",
        &[
            ("{at} user=tls password=pw", WORKS),
            ("{full} channel_binding=require", WORKS),
            ("{full} ssl_max_protocol_version=TLSv1.2", WORKS),
            ("{full} host=127.0.0.1", "is for [\"localhost\"]"),
            (
                "{full} sslrootcert=stranger.crt",
                "not from a trusted authority",
            ),
        ],
    ),
    ("chained", &[("{full}", WORKS)]),
    ("forged", &[("{full}", "not from a trusted authority")]),
    (
        "self",
        &[
            ("{full} sslrootcert=self.crt", WORKS),
            ("{full}", "not from a trusted authority"),
        ],
    ),
];

struct ConnectionFixture {
    site: PostgresClusters,
    port: u16,
    /// Accepts connections and never answers.
    silent: std::net::TcpListener,
    psql: u32,
}

impl ConnectionFixture {
    async fn new() -> Option<Self> {
        let site = PostgresClusters::new().await;
        if site
            .run("command -v psql >/dev/null && command -v openssl || true")
            .is_empty()
        {
            skipped("psql or openssl is not installed");
            return None;
        }
        site.create("data");
        site.run(&format!(
            "{CERTIFICATES}\necho '{ACCESS}' >data/pg_hba.conf"
        ));
        let tls = "ssl = on\nssl_cert_file = '../server.crt'\nssl_key_file = '../server.key'\nssl_ca_file = '../root.crt'";
        let port = site.start("data", tls);
        site.sql(port, ROLES);
        let passwords =
            format!("# other\nlocalhost:1:*:app:no\nlocalhost:{port}:*:app:p@ss w\\/rd\r\n");
        let services = format!(
            "[other]\nport=1\n[hooks]\nhost=localhost\nport={port}\nuser=tls\npassword=no\ndbname=postgres\n"
        );
        for (name, text, mode) in [
            ("passwords", &passwords, 0o600),
            ("readable", &passwords, 0o644),
            ("services", &services, 0o600),
        ] {
            std::fs::write(site.folder.join(name), text).unwrap();
            std::fs::set_permissions(site.folder.join(name), PermissionsExt::from_mode(mode))
                .unwrap();
        }
        let psql = site
            .sql(port, "\\echo :VERSION_NUM")
            .parse::<u32>()
            .unwrap()
            / 10_000;
        Some(Self {
            site,
            port,
            silent: std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
            psql,
        })
    }

    fn filled(&self, text: &str) -> String {
        text.replace(
            "{full}",
            "{at} user=tls password=pw sslmode=verify-full sslrootcert=root.crt",
        )
        .replace("{at}", "host=localhost port={port} dbname=postgres")
        .replace("{port}", &self.port.to_string())
        .replace("{closed}", &free_port().to_string())
        .replace(
            "{silent}",
            &self.silent.local_addr().unwrap().port().to_string(),
        )
        .replace("{folder}", self.site.folder.to_str().unwrap())
    }

    /// Whether `hookgate migrate` succeeds, and what it says.
    fn migrate(&self, url: &str, variables: &[(&str, &str)]) -> (bool, String) {
        let mut hookgate = self.site.command(env!("CARGO_BIN_EXE_hookgate"), variables);
        let output = hookgate
            .arg("migrate")
            .env("HOOKGATE__DATABASE__URL", url)
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    }

    /// Describes how `psql` or hookgate departs from the case.
    fn fault(&self, (text, refusal): Case) -> Option<String> {
        let filled = self.filled(text);
        let (since, mut url) = filled
            .strip_prefix("16 ")
            .map_or((0, filled.as_str()), |rest| (16, rest));
        let mut variables = Vec::new();
        while url.starts_with(char::is_uppercase) {
            let (variable, rest) = url.split_once(' ').unwrap();
            variables.push(variable.split_once('=').unwrap());
            url = rest;
        }
        let psql = self
            .site
            .command(self.site.programs.join("psql"), &variables)
            .args(["-Xwc", "select", url])
            .output()
            .unwrap();
        if self.psql >= since && psql.status.success() != (refusal == WORKS) {
            return Some(format!(
                "{text}: psql differs: {}",
                String::from_utf8_lossy(&psql.stderr)
            ));
        }
        let (works, said) = self.migrate(url, &variables);
        (works != (refusal == WORKS) || !said.contains(refusal) || said.contains("p@ss"))
            .then(|| format!("{text}: {said}"))
    }

    /// Postgres has read the files once a new session sees a later load time.
    fn present(&self, certificate: &str) {
        self.site.run(&format!(
            "cp {certificate}.crt server.crt; cp {certificate}.key server.key"
        ));
        let before = self
            .site
            .sql(self.port, "select pg_conf_load_time(), pg_reload_conf()");
        while before.starts_with(&self.site.sql(self.port, "select pg_conf_load_time()")) {}
    }
}

#[tokio::test]
#[ignore = "slow: .ci/long slow"]
async fn hookgate_connects_where_psql_does_and_otherwise_says_why() {
    let Some(fixture) = ConnectionFixture::new().await else {
        return;
    };
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    let ipv6 = has_ipv6.then_some(("postgres://tls:pw@[::1]:{port}/postgres", WORKS));
    let mut faults: Vec<_> = FORMS
        .iter()
        .chain(LOGINS)
        .copied()
        .chain(ipv6)
        .filter_map(|case| fixture.fault(case))
        .collect();
    for (certificate, cases) in CHECKS {
        fixture.present(certificate);
        faults.extend(
            cases
                .iter()
                .filter_map(|case| fixture.fault(*case))
                .map(|fault| format!("{certificate}: {fault}")),
        );
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    let (_, said) = fixture.migrate(&fixture.filled("{at} user=open dbname=latin"), &[]);
    assert!(
        said.contains("encoding is LATIN1") && said.contains("createdb -E UTF8"),
        "{said}"
    );
    for (url, warning) in [
        ("{at} user=open dbname=ascii", "encoding is SQL_ASCII"),
        (
            "postgres://open@localhost:{port}/postgres?schema=app",
            "`schema`, which has no effect",
        ),
    ] {
        let (works, said) = fixture.migrate(&fixture.filled(url), &[]);
        assert!(works && said.contains(warning), "{url}: {said}");
    }
}
