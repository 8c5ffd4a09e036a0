//! The server behind every forward. It records each call, and fails those that it was told to fail.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::wire::events_in;

/// What happens to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Ok,
    /// 503, without an effect.
    Flaky,
    /// 422, which the forwards take as permanent.
    Rejected,
    /// The call takes effect, and the connection closes without an answer.
    Lost,
}

impl Fate {
    pub(crate) fn named(name: &str) -> Self {
        match name {
            "ok" => Self::Ok,
            "flaky" => Self::Flaky,
            "rejected" => Self::Rejected,
            "lost" => Self::Lost,
            _ => panic!("there is no fate {name:?}"),
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) handler: String,
    /// The downstream key.
    pub(crate) key: String,
    /// The events that the handler is asked to process.
    pub(crate) events: Vec<usize>,
    /// All that the handler got.
    pub(crate) text: String,
    pub(crate) fate: Fate,
}

#[derive(Default)]
struct State {
    calls: Vec<Call>,
    /// The downstream keys of the calls that came through the proxy.
    proxied: Vec<String>,
    fates: BTreeMap<(String, usize), Fate>,
    is_closed: bool,
}

pub(crate) struct Destination {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Destination {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
        let destination = Self {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
        };
        let state = destination.state.clone();
        std::thread::spawn(move || {
            for stream in listener
                .incoming()
                .flatten()
                .take_while(|_| !state.lock().unwrap().is_closed)
            {
                let state = state.clone();
                std::thread::spawn(move || serve(&stream, &state));
            }
        });
        destination
    }

    /// Sets the fate of a handler's next call for an event. Later calls succeed.
    pub(crate) fn plan(&self, handler: &str, event: usize, fate: Fate) {
        self.state
            .lock()
            .unwrap()
            .fates
            .insert((handler.to_owned(), event), fate);
    }

    /// Lets all further calls succeed.
    pub(crate) fn mend(&self) {
        self.state.lock().unwrap().fates.clear();
    }

    /// Records a job that a pull worker ran.
    pub(crate) fn record(&self, call: Call) {
        self.state.lock().unwrap().calls.push(call);
    }

    /// Returns the downstream keys of the proxy's calls since the last time.
    pub(crate) fn take_proxied(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().proxied)
    }

    /// Returns the calls since the last time, in order.
    pub(crate) fn take(&self) -> Vec<Call> {
        std::mem::take(&mut self.state.lock().unwrap().calls)
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        self.state.lock().unwrap().is_closed = true;
        // Wakes the thread that accepts connections.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|read| *read > 0)?;
    }
    let header = |name: &str| {
        let mut lines = head.lines().filter_map(|line| line.split_once(": "));
        lines.find_map(|(given, value)| given.eq_ignore_ascii_case(name).then_some(value))
    };
    let mut body = vec![0; header("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let text = format!("{head}{}", String::from_utf8_lossy(&body));
    let mut events = events_in(&text);
    if let Some(indexes) = header("hookgate-event-indexes") {
        let ranges = indexes
            .split(',')
            .map(|range| range.split_once('-').unwrap_or((range, range)));
        let indexes = ranges
            .flat_map(|(first, last)| first.parse::<usize>().unwrap()..=last.parse().unwrap());
        events = indexes
            .filter_map(|index| events.get(index).copied())
            .collect();
    }
    let handler = head.split(['/', '?', ' ']).nth(2)?.to_owned();
    let key = header("idempotency-key").unwrap_or_default().to_owned();

    let mut state = state.lock().unwrap();
    if header("hookgate-batch").is_some() {
        let fate = take_batch(
            &mut state,
            &handler,
            &body,
            header("hookgate-runs").unwrap_or_default(),
        );
        drop(state);
        return answer(stream, fate);
    }
    let planned = events
        .iter()
        .find_map(|event| state.fates.remove(&(handler.clone(), *event)));
    let fate = planned
        .or(header("x-fate").map(Fate::named))
        .unwrap_or(Fate::Ok);
    match header("x-request-id").filter(|_| handler == "proxied") {
        Some(key) => state.proxied.push(key.to_owned()),
        None => state.calls.push(Call {
            handler,
            key,
            events,
            text,
            fate,
        }),
    }
    drop(state);
    answer(stream, fate)
}

/// Records a call for each item. A bad event fails every request that has it, until it has come alone.
fn take_batch(state: &mut State, handler: &str, body: &[u8], runs: &str) -> Fate {
    let mut items: Vec<serde_json::Value> = serde_json::from_slice(body).unwrap();
    let stretches = runs
        .split(',')
        .filter_map(|stretch| stretch.split_once('*'));
    for (n, run) in stretches
        .flat_map(|(count, run)| vec![run; count.parse().unwrap()])
        .enumerate()
    {
        items[n]["headers"]["hookgate-run"] = run.into();
    }
    let call = |item: &serde_json::Value| {
        let (key, text) = (item["key"].as_str().unwrap().to_owned(), item.to_string());
        Call {
            handler: handler.to_owned(),
            key,
            events: events_in(&text),
            text,
            fate: Fate::Ok,
        }
    };
    let calls: Vec<Call> = items.iter().map(call).collect();
    let events: Vec<_> = calls
        .iter()
        .flat_map(|call| &call.events)
        .map(|event| (handler.to_owned(), *event))
        .collect();
    let planned = events
        .iter()
        .filter_map(|event| state.fates.get(event).copied())
        .find(|fate| *fate != Fate::Ok);
    if let [alone] = &events[..] {
        state.fates.remove(alone);
    }
    let fate = planned.unwrap_or(Fate::Ok);
    state
        .calls
        .extend(calls.into_iter().map(|call| Call { fate, ..call }));
    fate
}

fn answer(mut stream: &TcpStream, fate: Fate) -> Option<()> {
    let status = match fate {
        Fate::Ok => 200,
        Fate::Flaky => 503,
        Fate::Rejected => 422,
        Fate::Lost => return None,
    };
    write!(
        stream,
        "HTTP/1.1 {status} X\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok"
    )
    .ok()
}
