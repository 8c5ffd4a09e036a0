//! Drives two gateways, with kills and freezes, against an API that misbehaves, and compares what callers and people are
//! told with the API's own ledger.
//!
//! `HOOKGATE_ANSWERS_SECONDS` says for how long orders come, and `HOOKGATE_ANSWERS_SEED` chooses the faults.
//! `HOOKGATE_ANSWERS_PROGRAM` names another `hookgate` to test.

mod bank;

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::postgres::{database, use_fresh_databases};
use bank::{Bank, Order, draw};

/// Longer than a lease and `lookup_wait`.
const LONG_FREEZE: Duration = Duration::from_secs(15);
/// How long a caller goes on trying.
const RETRY_PERIOD: Duration = Duration::from_secs(100);
/// How many try at once. Without a limit, their repeats would swamp a slow machine.
const CALLERS: usize = 24;

struct Process {
    folder: TempDir,
    url: String,
    proxy: SocketAddr,
    operator: SocketAddr,
    child: Option<Child>,
}

impl Process {
    async fn new(url: String, api: SocketAddr) -> Self {
        // Below the ports that the system gives out, so that no connection takes one while the process is down.
        let mut ports = 10_000 + (std::process::id() % 1000) as u16 * 20..;
        let free = [(); 2].map(|()| {
            ports
                .find_map(|port| TcpListener::bind(("127.0.0.1", port)).ok())
                .unwrap()
        });
        let [proxy, operator] = free.map(|it| it.local_addr().unwrap());
        let mut file = format!(
            "[server]\ningest = '127.0.0.1:0'\noperator = '{operator}'\n[database]\nurl = {{ env = 'DATABASE_URL' }}\n\
             [proxy.bank]\nlisten = '{proxy}'\nto = 'http://{api}'\ntimeout = '1s'\n\
             answers = [{{ when = {{ json = '/ok', equals = false }}, means = 'unknown' }}]\n"
        );
        let lookup = "lookup = '/charges/{json:/order}'\nlookup_wait = '2s'";
        for (name, more) in [
            ("charges", lookup),
            ("refunds", ""),
            ("payouts", "hold_when = 'always'"),
        ] {
            file += &format!(
                "[[proxy.bank.route]]\nname = '{name}'\nmethod = 'POST'\npath = '/{name}'\n{more}\n\
                 [[tool]]\nname = '{name}'\ndescription = 'Moves money.'\nproxy = 'bank'\nkey = ['order']\n\
                 input_schema = {{ type = 'object', required = ['order'], properties = {{ order = {{ type = 'string' }} }} }}\n"
            );
        }
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("hookgate.toml"), file).unwrap();
        let mut process = Self {
            folder,
            url,
            proxy,
            operator,
            child: None,
        };
        process.start().await;
        process
    }

    async fn start(&mut self) {
        let path = self.folder.path().join("log");
        let log = std::fs::File::create(&path).unwrap();
        let program = std::env::var("HOOKGATE_ANSWERS_PROGRAM");
        let mut serve = Command::new(program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_hookgate")));
        serve
            .arg("serve")
            .current_dir(&self.folder)
            .env_clear()
            .env("DATABASE_URL", &self.url);
        self.child = Some(
            serve
                .stdout(log.try_clone().unwrap())
                .stderr(log.try_clone().unwrap())
                .kill_on_drop(true)
                .spawn()
                .unwrap(),
        );
        let answers = async || {
            client()
                .get(format!("http://{}/api/v1/held", self.operator))
                .send()
                .await
        };
        let complaint = async || match answers().await {
            Ok(answer) if answer.status() == 200 => None,
            _ => Some(std::fs::read_to_string(&path).unwrap()),
        };
        eventually("it serves", None, complaint).await;
    }

    fn signal(&self, signal: Signal) {
        let id = self.child.as_ref().and_then(Child::id).unwrap();
        kill_process(Pid::from_raw(id as i32).unwrap(), signal).unwrap();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reported {
    Done,
    Failed,
    /// Its token was renewed, and the result belongs to the earlier one.
    OtherCaller,
    Nothing,
}

/// Repeats one order at either gateway, as a program or as an agent, with a load balancer's cookies and renewed tokens.
async fn caller(
    http: reqwest::Client,
    bank: Arc<Bank>,
    gateways: [SocketAddr; 2],
    seed: u64,
    order: Order,
) -> Reported {
    let route = ["charges", "charges", "refunds", "payouts"][draw((seed, &order, "route"), 4)];
    let is_agent = draw((seed, &order, "agent"), 2) == 0;
    let renewed_at = draw((seed, &order, "token"), 12);
    let began = Instant::now();
    for n in (0..).take_while(|_| began.elapsed() < RETRY_PERIOD) {
        let at = gateways[draw((seed, &order, n), 2)];
        let arguments = json!({"order": order.1});
        let request = if is_agent {
            let params = json!({"name": route, "arguments": arguments});
            (http
                .post(format!("http://{at}/mcp/bank"))
                .header("accept", "application/json, text/event-stream"))
            .json(&json!({"jsonrpc": "2.0", "id": n, "method": "tools/call", "params": params}))
        } else {
            http.post(format!("http://{at}/{route}"))
                .header("idempotency-key", &order.1)
                .json(&arguments)
        };
        let request = request.bearer_auth(format!("the-token-number-{}", u8::from(n > renewed_at)));
        let request = request
            .header("x-forwarded-host", &order.0)
            .header("cookie", format!("AWSALB=target-{n}"));
        let answer = async {
            let response = request.timeout(Duration::from_secs(3)).send().await.ok()?;
            Some((response.status().as_u16(), response.text().await.ok()?))
        };
        if let Some((status, text)) = answer.await {
            let json: Value = serde_json::from_str(&text).unwrap_or_default();
            let reported = &json["result"]["structuredContent"];
            let result = if is_agent { &reported["result"] } else { &json };
            assert!(
                result["shop"].is_null() || result["shop"] == *order.0,
                "{order:?} got another shop's {text}"
            );
            let entry = bank.entry(&order);
            match (reported["state"].as_str(), status) {
                (Some("completed"), _) | (None, 200..300) if is_agent || json["id"].is_string() => {
                    assert_eq!(
                        entry.effects, 1,
                        "{order:?} is called done: {text} {entry:?}"
                    );
                    return Reported::Done;
                }
                (Some("failed"), _) | (None, 402) => return Reported::Failed,
                _ if text.contains("other credentials")
                    && (entry.effects > 0 || bank.declines(&order)) =>
                {
                    return Reported::OtherCaller;
                }
                _ => {}
            }
        }
        sleep(Duration::from_millis(400)).await;
    }
    Reported::Nothing
}

async fn held(operator: SocketAddr, state: &str, wait: Duration) -> Option<Vec<(Order, Value)>> {
    let request = client().get(format!(
        "http://{operator}/api/v1/held?limit=200&state={state}"
    ));
    let list: Value = request.timeout(wait).send().await.ok()?.json().await.ok()?;
    let about = |hold: &Value| {
        let body: Value = serde_json::from_str(hold["request"]["body"].as_str()?).ok()?;
        let shop = hold["request"]["caller"]
            .as_str()?
            .split("host: ")
            .nth(1)?
            .split(';')
            .next()?;
        Some((
            (shop.to_owned(), body["order"].as_str()?.to_owned()),
            hold.clone(),
        ))
    };
    Some(list["items"].as_array()?.iter().filter_map(about).collect())
}

/// Decides only by what a hold shows and by the ledger. A request with a lookup gets some time to settle itself.
async fn person(bank: Arc<Bank>, operators: [SocketAddr; 2]) {
    let mut first_seen = BTreeMap::new();
    for operator in operators.into_iter().cycle() {
        sleep(Duration::from_millis(300)).await;
        for (order, hold) in held(operator, "waiting", Duration::from_secs(2))
            .await
            .unwrap_or_default()
        {
            let age = first_seen
                .entry(hold["id"].as_i64())
                .or_insert_with(Instant::now)
                .elapsed();
            let entry = bank.entry(&order);
            if entry.is_queued
                || age < Duration::from_secs(if hold["handler"] == "charges" { 8 } else { 1 })
            {
                continue;
            }

            if !hold["why"].is_string() && entry.effects > 0 {
                // A gateway that was frozen may have sent the request since the list was read. Only a list that is
                // newer than the ledger entry can contradict it.
                let current = held(operator, "waiting", Duration::from_secs(2)).await;
                for (_, listed) in current.unwrap_or_default() {
                    assert!(
                        listed["id"] != hold["id"] || listed["why"].is_string(),
                        "{listed} is called unsent: {entry:?}"
                    );
                }
                continue;
            }

            let (act, decision) = match entry.effects {
                0 => ("approve", json!({"reason": "not in the ledger"})),
                _ => (
                    "confirm",
                    json!({"reason": "in the ledger", "result": {"id": order.1, "shop": order.0}}),
                ),
            };
            let request = client()
                .post(format!(
                    "http://{operator}/api/v1/held/{}/{act}",
                    hold["id"]
                ))
                .json(&decision);
            let _ = request.timeout(Duration::from_secs(2)).send().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn no_order_is_created_twice_and_every_response_matches_the_ledger() {
    use_fresh_databases();
    let number = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().unwrap())
    };
    let seed = number("HOOKGATE_ANSWERS_SEED", 55);
    let time = Duration::from_secs(number("HOOKGATE_ANSWERS_SECONDS", 20));
    let database = database().await;
    let (bank, api) = Bank::start(seed).await;
    let mut processes = [
        Process::new(database.url(), api).await,
        Process::new(database.url(), api).await,
    ];
    let gateways = processes.each_ref().map(|it| it.proxy);
    let operators = processes.each_ref().map(|it| it.operator);
    let deciding = tokio::spawn(person(bank.clone(), operators));
    let began = Instant::now();
    let http = reqwest::Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .unwrap();
    let ordering = async {
        let places = Arc::new(tokio::sync::Semaphore::new(CALLERS));
        let mut callers = Vec::new();
        for n in (0..).take_while(|_| began.elapsed() < time) {
            for shop in ["north.test", "south.test"] {
                let order = (shop.to_owned(), format!("A-{n}"));
                let place = places.clone().acquire_owned().await.unwrap();
                let calling = caller(http.clone(), bank.clone(), gateways, seed, order.clone());
                callers.push((order, tokio::spawn(async move { (calling.await, place).0 })));
            }
            sleep(Duration::from_millis(300)).await;
        }
        callers
    };
    let breaking = async {
        for n in (0..).take_while(|_| began.elapsed() < time) {
            sleep(Duration::from_secs(2)).await;
            let process = &mut processes[draw((seed, "victim", n), 2)];
            if n % 3 == 0 {
                process.child.take().unwrap().kill().await.unwrap();
                process.start().await;
            } else {
                process.signal(Signal::STOP);
                sleep(if n % 3 == 1 {
                    LONG_FREEZE
                } else {
                    Duration::from_millis(1500)
                })
                .await;
                process.signal(Signal::CONT);
            }
        }
    };
    let (callers, ()) = tokio::join!(ordering, breaking);
    let mut reported = Vec::new();
    for (order, caller) in callers {
        reported.push((order, caller.await.unwrap()));
    }
    let mut waiting = held(operators[0], "waiting", RETRY_PERIOD).await.unwrap();
    waiting.extend(
        held(operators[0], "approved", RETRY_PERIOD)
            .await
            .unwrap()
            .into_iter()
            .filter(|it| it.1["request"]["unsent"] == true),
    );
    let mut counts = BTreeMap::<Reported, usize>::new();
    for (order, mut reported) in reported {
        let waits = waiting.iter().any(|(held, _)| *held == order);
        // A person may have settled it after its caller gave up.
        if reported == Reported::Nothing && !waits {
            println!("{order:?} is asked for again: {:?}", bank.entry(&order));
            reported = caller(http.clone(), bank.clone(), gateways, seed, order.clone()).await;
        }
        let entry = bank.entry(&order);
        let is_right = match reported {
            Reported::Done => entry.effects == 1,
            Reported::Failed => entry.effects == 0 && bank.declines(&order),
            Reported::OtherCaller => entry.effects <= 1,
            Reported::Nothing => entry.effects <= 1 && waits,
        };
        assert!(
            is_right,
            "with the seed {seed}, {order:?} was told {reported:?}, and the ledger has {entry:?}"
        );
        *counts.entry(reported).or_default() += 1;
    }
    assert!(!deciding.is_finished(), "the person has found a fault");
    deciding.abort();
    println!("{counts:?}");
    assert!(
        counts[&Reported::Done] * 2 > counts.values().sum(),
        "most orders must be made: {counts:?}"
    );
}
