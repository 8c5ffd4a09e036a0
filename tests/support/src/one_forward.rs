//! A gateway with one forward and an environment of its own, whose retries wait until the test lets time pass.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hookgate::Running;
use hookgate::config::{ConfigError, Mode, Settings};
use sqlx::PgPool;

use super::eventually::eventually;
use super::gateway::{Signed, gateway_builder, toml};
use super::postgres::database;
use super::work::{attempts, make_jobs_due, unfinished};

type Variables = BTreeMap<String, String>;

/// Loads the settings. Whatever they say, no instance's metadata service is asked for credentials.
pub fn load(text: &str, variables: &Variables) -> Result<Settings, ConfigError> {
    let mut variables = variables.clone();
    variables.insert("AWS_EC2_METADATA_DISABLED".to_owned(), "true".to_owned());
    Settings::from_toml(text, &variables, Mode::Dev)
}

pub fn variables(pairs: &[(&str, &str)]) -> Variables {
    pairs
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

pub struct OneForward {
    pub running: Running,
    pub pool: PgPool,
    variables: Arc<Mutex<Variables>>,
}

impl OneForward {
    /// `lines` are those of the forward `app`, which takes all events.
    pub async fn start(lines: &str, set: &[(&str, &str)]) -> Self {
        let database = database().await;
        let head = "[[forward]]\nname = 'app'\nfrom = '*'\nbackoff_base = '1h'\nbreaker = false";
        let text = toml(&database, &format!("{head}\n{lines}"));
        let variables = Arc::new(Mutex::new(variables(set)));
        let current = Arc::clone(&variables);
        let read = move || load(&text, &current.lock().expect("no panic"));
        let settings = read().unwrap_or_else(|error| panic!("{error}"));
        let running = gateway_builder()
            .settings(settings)
            .reload_settings_with(read)
            .start()
            .await;
        Self {
            running: running.expect("start the gateway"),
            pool: database.pool().await,
            variables,
        }
    }

    pub async fn send(&self, event: Signed) {
        assert_eq!(
            event
                .send_with_retries(self.running.ingest_addr().expect("it receives"))
                .await
                .outcome(),
            "accepted"
        );
    }

    /// Sends an event, and waits for the end of its first attempt.
    pub async fn attempt(&self, event: Signed) -> Attempt {
        let before = attempts(&self.pool).await.len();
        self.send(event).await;
        eventually("an attempt", before + 1, async || {
            attempts(&self.pool).await.len()
        })
        .await;
        let last = "select outcome, status::int, called, coalesce(error, '') as error
                      from hookgate.attempts order by ended_at desc limit 1";
        sqlx::query_as(last)
            .fetch_one(&self.pool)
            .await
            .expect("read the attempt")
    }

    /// Retries until no job is left.
    pub async fn finish(&self) {
        eventually("all is done", 0, async || {
            make_jobs_due(&self.pool).await;
            unfinished(&self.pool).await
        })
        .await;
    }

    /// Sets a variable and reloads. Returns the changes.
    pub async fn reload_with(&self, name: &str, value: &str) -> Vec<String> {
        self.variables
            .lock()
            .expect("no panic")
            .insert(name.to_owned(), value.to_owned());
        self.running.reload().await.expect("reloaded")
    }
}

#[derive(Debug, sqlx::FromRow)]
pub struct Attempt {
    pub outcome: String,
    pub status: Option<i32>,
    /// Whether the request may have had an effect, if the status does not tell.
    pub called: Option<bool>,
    pub error: String,
}

/// An event of Stripe with this number.
pub fn event(n: usize) -> Signed {
    Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"))
}
