//! Compares the manual's tables of settings, metrics and reasons with the code.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::time::Duration;

use wakeful::{
    BindEndpoint, ChannelName, Client, Engine, EngineBuilder, MeshNode, Metric, MetricKind, Publisher,
    Server, SessionDialler, SessionListener, Subscriber, Tls, Transport, Weight,
};
use wakeful_testkit::Config;

/// The builders, and the manual's word for each.
const BUILDERS: [(&str, &str); 8] = [
    ("EngineBuilder", "engine"),
    ("Server", "server"),
    ("Client", "client"),
    ("MeshNode", "node"),
    ("Publisher", "publisher"),
    ("Subscriber", "subscriber"),
    ("SessionListener", "listener"),
    ("SessionDialler", "dialler"),
];

/// Returns the text of a file, or of all files below a folder.
fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    match fs::read_dir(&path) {
        Ok(folder) => folder.map(|entry| read(entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

/// Returns the cells of each row of the tables whose first column has this heading.
fn rows<'a>(page: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
    let tables = page.split("\n\n").filter(|block| block.starts_with(&format!("| {heading} |")));
    let cells = |line: &'a str| line[1..line.len() - 1].split('|').map(str::trim).collect();
    tables.flat_map(|table| table.lines().skip(2).map(cells)).collect()
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|each: char| !each.is_alphanumeric() && each != '_').filter(|word| !word.is_empty())
}

fn name(text: &str) -> ChannelName {
    text.parse().unwrap()
}

fn any_port() -> BindEndpoint {
    "tcp://127.0.0.1:0".parse().unwrap()
}

// ---- Settings ----

/// Returns each builder with each method that takes and returns it. A macro defines its methods for the builders that
/// its calls name.
fn methods(source: &str) -> BTreeSet<(&'static str, &str)> {
    let builders = |line: &str| {
        BUILDERS.iter().filter(|(builder, _)| words(line).any(|word| word == *builder)).collect::<Vec<_>>()
    };
    let (mut found, mut owners) = (BTreeSet::new(), Vec::new());
    for line in source.lines() {
        if let Some(name) = line.strip_prefix("macro_rules! ").and_then(|rest| words(rest).next()) {
            let call = format!("{name}!");
            owners = source.lines().filter(|line| line.starts_with(&call)).flat_map(builders).collect();
        } else if line.starts_with("impl") {
            owners = builders(line);
        } else if let Some(signature) = line.trim_start().strip_prefix("pub fn ") {
            let takes =
                signature.ends_with('(') || signature.contains("(self") || signature.contains("(mut self");
            if takes && (signature.ends_with('(') || signature.ends_with("-> Self {")) {
                found.extend(owners.iter().map(|(_, owner)| (*owner, words(signature).next().unwrap())));
            }
        }
    }
    found
}

#[test]
fn the_manual_lists_each_setting_of_each_builder_and_no_other() {
    let (page, source) = (read("docs/settings.md"), read("src"));
    let mut listed = BTreeSet::new();
    for row in rows(&page, "setting") {
        let settings = quoted(row[0]).filter_map(|setting| words(setting).next());
        listed.extend(settings.flat_map(|setting| row[1].split(", ").map(move |owner| (owner, setting))));
    }
    let methods = methods(&source);
    assert_eq!(methods.difference(&listed).collect::<Vec<_>>(), [] as [&(&str, &str); 0], "missing");
    assert_eq!(listed.difference(&methods).collect::<Vec<_>>(), [] as [&(&str, &str); 0], "surplus");
}

/// The argument of a setting. Times are in nanoseconds.
trait Argument: Sized {
    fn of(number: u64) -> Option<Self>;
}

macro_rules! arguments {
    ($($kind:ty: $number:ident => $value:expr,)+) => {$(
        impl Argument for $kind {
            fn of($number: u64) -> Option<Self> {
                $value
            }
        }
    )+};
}

arguments! {
    bool: number => Some(number == 1),
    u8: number => number.try_into().ok(),
    u16: number => number.try_into().ok(),
    u32: number => number.try_into().ok(),
    u64: number => Some(number),
    Duration: number => Some(Duration::from_nanos(number)),
    Weight: number => Weight::new(number.try_into().ok()?).ok(),
}

/// Reads a value of the manual, such as `250 µs`, `65,536` or `off`.
fn number(text: &str) -> u64 {
    let (digits, unit) = text.split_once(' ').unwrap_or((text, ""));
    let factor: u64 = match unit {
        "" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "TiB" => 1 << 40,
        "µs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "h" => 3_600_000_000_000,
        _ => panic!("{text} has an unknown unit"),
    };
    match digits {
        "off" => 0,
        "on" => 1,
        _ => factor * digits.replace(',', "").parse::<u64>().unwrap(),
    }
}

/// Gives a builder one value of a setting. Returns `None` if the argument's type has no such value.
type Setter<B> = (&'static str, fn(B, u64) -> Option<B>);

macro_rules! setters {
    ($($setting:ident)* $(; $($switch:ident)*)? $(; $($label:literal => $setter:expr),*)?) => {
        &[
            $((stringify!($setting), |builder, number| Some(builder.$setting(Argument::of(number)?))),)*
            $($((stringify!($switch), |builder, number| Some(if number == 1 { builder.$switch() } else { builder })),)*)?
            $($(($label, $setter),)*)?
        ]
    };
}

/// Checks the default and the bounds in each row of one builder. Its `Debug` text shows whether a call changed it.
fn check<B: Clone + Debug>(owner: &str, builder: &B, accepts: impl Fn(B) -> bool, setters: &[Setter<B>]) {
    let (page, unchanged) = (read("docs/settings.md"), format!("{builder:?}"));
    for row in rows(&page, "setting").iter().filter(|row| row[1].split(", ").any(|of| of == owner)) {
        let (setting, default, bounds) = (row[0].trim_matches('`'), row[2], row[3]);
        let Some((_, setter)) = setters.iter().find(|(name, _)| *name == setting) else {
            let variant = quoted(default).next().map(|variant| format!(" {setting}: {variant},"));
            assert!(variant.map_or(default.is_empty(), |it| unchanged.contains(&it)), "{owner}: {row:?}");
            assert_eq!(bounds, "", "{owner}: {setting} needs a setter here");
            continue;
        };
        let shown = |number| format!("{:?}", setter(builder.clone(), number).unwrap());
        // The direct transport refuses `queue_records_max`, so its default is an empty option too.
        if default == "unset" || setting == "queue_records_max" {
            let fills_an_option = shown(0).matches("None").count() < unchanged.matches("None").count();
            assert!(fills_an_option || shown(0) == unchanged, "{owner}: {setting} has a default");
        } else {
            assert_eq!(shown(number(default)), unchanged, "{owner}: the default of {setting}");
            assert_ne!(shown(number(default) ^ 1), unchanged, "{owner}: {setting} changes nothing");
        }
        let takes = |number| setter(builder.clone(), number).is_some_and(&accepts);
        let (min, max) = match (bounds, bounds.split_once(" to ")) {
            ("", _) if ["on", "off"].contains(&default) => continue,
            ("any", _) => (0, None),
            (_, Some((min, max))) => (number(min), Some(number(max))),
            (_, None) => (number(bounds.strip_prefix("from ").unwrap()), None),
        };
        assert!(takes(min) && (min == 0 || !takes(min - 1)), "{owner}: the lower bound of {setting}");
        let is_right = max.map_or_else(|| takes(u32::MAX.into()), |max| takes(max) && !takes(max + 1));
        assert!(is_right, "{owner}: the upper bound of {setting}");
    }
}

/// Returns an engine that never turns, so it dials nothing.
fn engine() -> Engine {
    EngineBuilder::new().build().unwrap()
}

#[test]
fn the_manual_has_the_defaults_and_bounds_of_the_engine() {
    let setters: &[Setter<EngineBuilder>] = setters!(
        receiving_time_max share_time_max share_bytes_max tls_time_max spin_time_max deferred_flush
        window_budget_bytes window_bytes_max queue_frames_max pause_records_max
        pause_bytes_max connections_max requests_max replies_max retry_wait_max snapshot_entries_max seed
        strict_budget reserve_connections dscp cap_retransmission shared_memory_bytes_max ring_bytes
    );
    // The builder also notes that this one was chosen, even at its default.
    let chosen = EngineBuilder::new().receiving_time_max(Config::default().receiving_time_max);
    check("engine", &chosen, |builder| builder.build().is_ok(), setters);
}

#[test]
fn the_manual_has_the_defaults_and_bounds_of_servers_clients_and_nodes() {
    let server = Server::new(name("a"), "a".parse().unwrap(), any_port());
    let setters: &[Setter<Server>] = setters!(
        window_bytes_max queue_bytes_max message_bytes_max request_wait_max shed_load weight;
        skip_expired_requests require_flow_control
    );
    check("server", &server, |server| engine().serve(server).is_ok(), setters);

    let client = Client::new(name("a"), "a".parse().unwrap()).servers_later();
    let setters: &[Setter<Client>] =
        setters!(window_bytes_max queue_bytes_max message_bytes_max requests_per_member_max; keep_key_order);
    check("client", &client, |client| engine().connect(client).is_ok(), setters);

    let node = MeshNode::new("a".parse().unwrap(), "a".parse().unwrap());
    let setters: &[Setter<MeshNode>] = setters!(
        window_bytes_max queue_bytes_max message_bytes_max request_wait_max shed_load requests_per_member_max;
        skip_expired_requests require_flow_control keep_key_order
    );
    check("node", &node, |node| engine().join(node).is_ok(), setters);
}

#[test]
fn the_manual_has_the_defaults_and_bounds_of_fanout() {
    /// Returns an engine on the transport that has the queue of these settings.
    fn engine_for(end: &impl Debug) -> Engine {
        let counts_records = format!("{end:?}").contains("records_max: Some");
        let transport = if counts_records { Transport::Libzmq } else { Transport::Direct };
        EngineBuilder::new().transport(transport).build().unwrap()
    }
    let setters: &[Setter<Publisher>] = setters!(
        queue_records_max queue_bytes_max message_bytes_max filters_queued_max filters_max subscribers_max retain_latest
        require_subscribers;
        numbered classic keep_latest report_subscribers
    );
    let publisher = Publisher::new(name("a"), any_port());
    check("publisher", &publisher, |end| engine_for(&end).bind_publisher(end).is_ok(), setters);

    let setters: &[Setter<Subscriber>] = setters!(
        queue_records_max queue_bytes_max message_bytes_max;
        numbered classic keep_latest report_caught_up backpressure filters_later
    );
    let subscriber = Subscriber::new(name("a")).filter(b"");
    check("subscriber", &subscriber, |end| engine_for(&end).subscribe(end).is_ok(), setters);
}

#[test]
fn the_manual_has_the_defaults_and_bounds_of_sessions() {
    macro_rules! of_both_and {
        ($($setting:ident)*) => {
            setters!(
                payload_bytes_max queue_bytes_max unsent_bytes_max bytes_per_second_min write_time_max frame_time_max
                handshake_time_max $($setting)*;;
                "heartbeat(ping, _)" => |end, ping| {
                    Some(end.heartbeat(Duration::of(ping)?, Duration::of(number("5 s").max(2 * ping))?))
                },
                "heartbeat(_, silence)" => |end, time| Some(end.heartbeat(Duration::from_secs(1), Duration::of(time)?))
            )
        };
    }
    let setters: &[Setter<SessionListener>] = of_both_and!(
        sessions_max sessions_per_address_max queue_budget_bytes input_budget_bytes login_time_max idle_time_max proxy_protocol
        tcp_health_checks
    );
    let listener = SessionListener::new(name("a"), any_port());
    check("listener", &listener, |end| engine().listen_sessions(end).is_ok(), setters);

    let mut other = engine();
    let dialler =
        SessionDialler::new(name("a"), (&other.listen_sessions(listener).unwrap()).try_into().unwrap());
    let setters: &[Setter<SessionDialler>] = of_both_and!();
    check("dialler", &dialler, |end| engine().dial_session(end).is_ok(), setters);
}

// ---- Metrics ----

/// Returns an engine with a series of every metric: it has every kind of registration, under TLS.
fn engine_with_everything() -> Engine {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let tls = Tls::new().certificate(own.cert.pem(), own.signing_key.serialize_pem()).unwrap();
    let tls = tls.authorities(own.cert.pem()).unwrap();
    let mut engine =
        wakeful_testkit::transport::builder_on(Transport::Direct, wakeful_testkit::Config::default())
            .tls(tls.clone())
            .build()
            .unwrap();
    let rid = || "a".parse().unwrap();
    engine.serve(Server::new(name("a"), rid(), any_port())).unwrap();
    engine.connect(Client::new(name("b"), rid()).servers_later()).unwrap();
    engine.join(MeshNode::new("c".parse().unwrap(), rid())).unwrap();
    engine.bind_publisher(Publisher::new(name("d"), any_port())).unwrap();
    engine.subscribe(Subscriber::new(name("e")).filters_later()).unwrap();
    let listener = SessionListener::new(name("f"), "tls://127.0.0.1:0".parse().unwrap()).tls(tls.clone());
    let bound = engine.listen_sessions(listener).unwrap();
    engine.dial_session(SessionDialler::new(name("g"), (&bound).try_into().unwrap()).tls(tls)).unwrap();
    engine
}

#[test]
fn the_manual_has_a_true_row_for_each_metric_and_no_other() {
    let mut seen = BTreeMap::<&str, (BTreeSet<String>, &str)>::new();
    engine_with_everything().metrics().for_each(|sample| {
        let (ends, label) = seen.entry(sample.metric.name).or_default();
        ends.insert(sample.labels.iter().find(|(name, _)| *name == "end").map_or("engine", |it| it.1).into());
        let common = ["topology", "name", "end", sample.metric.name];
        *label = sample.labels.iter().map(|it| it.0).find(|name| !common.contains(name)).unwrap_or_default();
    });
    let row = |metric: &Metric| {
        let (ends, label) = &seen[metric.name];
        let ends =
            BUILDERS.iter().map(|it| it.1).filter(|end| ends.contains(*end)).collect::<Vec<_>>().join(", ");
        let (suffix, kind) = match metric.kind {
            MetricKind::Counter => ("_total", "counter".into()),
            MetricKind::StateSet => ("", "state set".into()),
            kind => ("", format!("{kind:?}").to_lowercase()),
        };
        format!("| `{}{suffix}` | {kind} | {ends} | {label} | {} |\n", metric.name, metric.help)
    };
    let mut metrics = Metric::all().collect::<Vec<_>>();
    metrics.sort_by_key(|metric| (!seen[metric.name].0.contains("engine"), metric.name));
    let table: String = metrics.into_iter().map(row).collect();
    let page = read("docs/observability.md");
    let listed: String =
        rows(&page, "metric").iter().map(|row| ["| ", &row.join(" | "), " |\n"].concat()).collect();
    assert!(listed == table, "the table of docs/observability.md must have these rows:\n{table}");
}

// ---- Reasons ----

#[test]
fn the_manual_has_one_remedy_for_each_reason_and_no_other() {
    let (page, source) = (read("docs/troubleshooting.md"), read("src"));
    for kind in ["LostReason", "Silence", "Failure", "RejectReason", "TlsFailure"] {
        let (_, rest) = source.split_once(&format!("\npub enum {kind} {{\n")).unwrap();
        let lines = rest.lines().take_while(|line| *line != "}").map(str::trim_start);
        let variants = lines.filter(|line| line.starts_with(char::is_uppercase));
        let mut variants = variants.filter_map(|line| words(line).next()).collect::<Vec<_>>();
        let mut listed =
            rows(&page, &format!("`{kind}`")).iter().flat_map(|row| quoted(row[0])).collect::<Vec<_>>();
        variants.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, variants, "{kind}");
    }
}

#[test]
fn each_name_in_a_remedy_is_one_of_the_code() {
    let (page, source) = (read("docs/troubleshooting.md"), read("src"));
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let known = code.flat_map(words).collect::<BTreeSet<_>>();
    let names = quoted(&page).flat_map(words).map(|name| name.trim_end_matches("_total"));
    assert_eq!(names.filter(|name| !known.contains(name)).collect::<Vec<_>>(), [""; 0]);
}
