//! Tests a reload while the configuration file is missing, blank or half written.

use std::process::Stdio;

use serde_json::Value;

use super::{ConfigFolder, GatewayProcess, SHOP};
use crate::support::postgres::database;

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_rejects_a_missing_or_empty_config_or_env_file() {
    let database = database().await;
    let place = ConfigFolder::new(&database, "");
    let [file, env_file] = ["hookgate.toml", "env"].map(|name| place.folder.path().join(name));
    let whole = format!("[log]\nlevel = 'info'\n{SHOP}");
    let restore = || {
        std::fs::write(&file, &whole).unwrap();
        std::fs::write(&env_file, "HOOKGATE__SOURCE__SHOP__WEIGHT=2\n").unwrap();
    };
    restore();
    // As in a container, the file is not needed for a start.
    let mut serve = place.command("serve --json --env-file env");
    serve
        .env("HOOKGATE__DATABASE__URL", &place.url)
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    serve
        .env("HOOKGATE__SERVER__INGEST", "127.0.0.1:0")
        .env("HOOKGATE__SERVER__OPERATOR", "127.0.0.1:0");
    let mut child = serve.spawn().unwrap();
    let mut output =
        serde_json::Deserializer::from_reader(child.stdout.as_mut().unwrap()).into_iter::<Value>();
    let addresses = output.next().unwrap().unwrap();
    let gateway = GatewayProcess {
        place,
        child,
        addresses,
    };

    let spoiled = [
        (&file, None, "hookgate.toml is missing"),
        (&file, Some(""), "has no settings any more"),
        (&file, Some(" \n# Sources\r\n"), "has no settings any more"),
        (&env_file, None, "--env-file"),
        (&env_file, Some("# Secrets\n"), "has no variables any more"),
    ];
    for (path, text, why) in spoiled {
        text.map_or_else(
            || std::fs::remove_file(path),
            |text| std::fs::write(path, text),
        )
        .unwrap();
        let refused = gateway.ask("reload --yes");
        assert!(
            refused.code == 1 && refused.text.contains(why),
            "{text:?}: {refused:?}"
        );
        restore();
    }
    std::fs::write(&env_file, "OTHER=1\n").unwrap();
    std::fs::write(&file, "[log]\nlevel = 'info'\n").unwrap();
    let refused = gateway.ask("reload");
    assert!(
        refused.code == 1 && refused.text.contains("no source left"),
        "{refused:?}"
    );
    assert_eq!(gateway.send("shop", "1", "push").await.status, 202);
}
