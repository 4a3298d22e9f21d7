//! The benchmark cases: which load runs on which store, and which of its results are compared.

use super::distance::{self, Distance};
use super::figures::{self, Figure};
use super::resume::{self, Backlog, Watched};
use super::storm::{self, Storm};
use crate::values::Content;

/// The workload of a case.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Run {
    /// A subcommand of this binary, without the endpoint and process flags.
    Load(String),
    /// A subcommand, on a freshly started server with an empty page cache.
    Cold(String),
    /// A subcommand, followed by a compaction and a measurement of the remaining size.
    Churn(String),
    /// Ten seconds without requests.
    Rest,
    /// kill -9, and the time to the first linearizable read.
    Restart,
    /// Ten kills and restarts, each at a random moment during a subcommand.
    Kills(String),
    /// Heartbeats during an overload, and the recovery from it.
    Storm(Storm),
    /// Writes, gets and watches at fixed rates.
    Distance,
    /// A restart of one member, after which its clients resume their watches at once.
    Resume(Watched, Backlog),
}

impl Run {
    /// The arguments of the load subcommand that the case runs, or empty if it runs no subcommand.
    fn line(&self) -> String {
        match self {
            Run::Load(line) | Run::Cold(line) | Run::Churn(line) | Run::Kills(line) => line.clone(),
            Run::Rest | Run::Restart | Run::Storm(_) | Run::Distance | Run::Resume(..) => String::new(),
        }
    }
}

/// A workload and the results to compare for it.
#[derive(Clone)]
pub(crate) struct Case {
    /// The case's name on the command line and in the table, without the store's size.
    pub(crate) name: &'static str,
    /// A description for the report.
    pub(crate) title: String,
    /// The number of keys in the case's store, if the result depends on it.
    pub(crate) keys: Option<u64>,
    pub(crate) run: Run,
    /// The results to compare.
    pub(crate) figures: &'static [Figure],
}

impl Case {
    /// Whether the case runs when none is named. The other cases repeat the default ones, take minutes, or
    /// need gigabytes of memory and disk.
    fn is_default(&self) -> bool {
        !self.name.starts_with(LONG)
            && !self.name.starts_with(SUMMARY)
            && !matches!(self.run, Run::Storm(_) | Run::Distance | Run::Resume(..))
    }

    /// The key for this case's samples: its name and the store's size.
    pub(crate) fn id(&self) -> String {
        self.keys.map_or(self.name.to_owned(), |keys| format!("{}, {} keys", self.name, short(keys)))
    }
}

/// Cases that share a server.
#[derive(Clone)]
pub(crate) struct Group {
    /// The store's state before the first case.
    pub(crate) store: Store,
    pub(crate) cases: Vec<Case>,
}

impl Group {
    /// Makes the group's store and loads use pods as values, except where a case specifies its own values.
    fn use_realistic_values(&mut self) {
        // A storm's quota is sized for its values, and the distance cases state theirs.
        self.store.is_realistic =
            !self.cases.iter().any(|case| matches!(case.run, Run::Storm(_) | Run::Distance));
        for case in &mut self.cases {
            if let Run::Load(line) | Run::Cold(line) | Run::Churn(line) | Run::Kills(line) = &mut case.run
                && !line.split_whitespace().any(|word| word == "--values" || word == "--value-size")
            {
                *line += &format!(" {REALISTIC}");
            }
        }
    }
}

/// The initial data and settings of a group's server.
#[derive(Clone, Default)]
pub(crate) struct Store {
    /// The number of preloaded keys.
    pub(crate) keys: Option<u64>,
    /// The keys' prefix, if not the default of `load`.
    pub(crate) prefix: Option<&'static str>,
    /// The quota, if the cases are meant to reach it.
    pub(crate) quota_bytes: Option<u64>,
    /// Whether the keys are loaded in scattered order.
    pub(crate) is_scattered: bool,
    /// Whether the keys' values are pods.
    pub(crate) is_realistic: bool,
    /// For features that etcd lacks: only Keelson runs, with these flags.
    pub(crate) own_flags: Option<&'static [&'static str]>,
    /// The delays and raft groups, if the cases set them.
    pub(crate) distance: Option<Distance>,
}

impl Store {
    fn of(keys: u64) -> Store {
        Store { keys: Some(keys), ..Store::default() }
    }
}

/// Abbreviates a count, such as `200k` or `1.5M`.
fn short(keys: u64) -> String {
    match keys {
        0..1_000 => keys.to_string(),
        1_000..1_000_000 => format!("{}k", keys / 1_000),
        _ => format!("{}M", (keys as f64 / 1e5).round() / 10.0),
    }
}

/// The default number of keys for a load.
const KEYS: u64 = 100_000;
/// The number of keys in the stores that long cases run on.
const MILLION: u64 = 1_000_000;

/// The name prefix of cases that take minutes. They run only when named.
const LONG: &str = "long-";
/// The name prefix of the main loads, which share one store so that a round is short. They too run only when
/// named.
const SUMMARY: &str = "summary-";
/// The flag that makes a load write pods.
pub(super) const REALISTIC: &str = "--values=realistic";

/// Name, title, subcommand and figures. Reads come first: the faster server would have more history after the
/// writes.
const SUMMARY_CASES: &[(&str, &str, &str, &[Figure])] = &[
    ("summary-get", "linearizable gets by 64 clients", "get --connections 8 --calls 8", figures::READS),
    ("summary-count", "a count of all keys, one client", "count", figures::SMALL),
    ("summary-page", "the first page of 500 keys", "page --pages first", figures::SMALL),
    // The first list of a new store can take several times as long as the later ones.
    (
        "summary-list-stream",
        "a list of all keys with RangeStream",
        "range-stream --warm-up 0.5",
        figures::LISTS,
    ),
    ("summary-list-unary", "a list of all keys with one Range", "range-stream --unary", figures::LISTS),
    ("summary-snapshot", "a snapshot, which the client discards", "snapshot", figures::SNAPSHOTS),
    (
        "summary-watch",
        "1,000 puts per second to 100 watchers",
        "watch --watchers 100 --connections 10 --rate 1000",
        figures::FANOUT,
    ),
    ("summary-put", "puts by 300 clients", "put --connections 30 --calls 10", figures::KUBEBRAIN),
    (
        "summary-mixed",
        "half gets, half puts by 300 clients",
        "mixed --connections 30 --calls 10 --mix get=50,put=50",
        figures::KUBEBRAIN,
    ),
];

/// Names and titles of all cases.
pub(crate) fn list() -> Vec<(&'static str, String)> {
    let all = all(5.0, &[200_000], Backlog::default());
    all.iter().flat_map(|group| group.cases.iter().map(|case| (case.name, case.title.clone()))).collect()
}

/// Selects cases by name, where a trailing `*` matches any suffix. Without names, selects the default cases.
///
/// # Errors
/// If a name matches no case.
pub(crate) fn picked(
    names: &[String],
    seconds: f64,
    sizes: &[u64],
    values: Content,
    backlog: Backlog,
) -> Result<Vec<Group>, String> {
    let is = |name: &str, case: &Case| match name.strip_suffix('*') {
        Some(start) => case.name.starts_with(start),
        None => case.name == name,
    };
    let mut groups = all(seconds, sizes, backlog);
    for name in names {
        if !groups.iter().flat_map(|group| &group.cases).any(|case| is(name, case)) {
            return Err(format!("unknown case `{name}`; see --list-cases"));
        }
    }
    for group in &mut groups {
        group
            .cases
            .retain(|case| names.iter().any(|name| is(name, case)) || names.is_empty() && case.is_default());
    }
    groups.retain(|group| !group.cases.is_empty());
    if values == Content::Realistic {
        groups.iter_mut().for_each(Group::use_realistic_values);
    }
    Ok(groups)
}

/// All cases. `seconds` is the duration of one load, and `sizes` are the key counts for cases that depend on
/// store size.
fn all(seconds: f64, sizes: &[u64], backlog: Backlog) -> Vec<Group> {
    let case = |name, title: &str, line: &str, figures| {
        // kubemix has phases, and needs a longer run to cover them.
        let length = if line.contains("kubemix") { seconds.max(5.0) * 4.0 } else { seconds };
        let has_limit = line.contains("--total") || line.contains("--seconds");
        let line = if has_limit { line.to_owned() } else { format!("{line} --seconds {length}") };
        Case { name, title: title.to_owned(), keys: None, run: Run::Load(line), figures }
    };
    let alone = |case| Group { store: Store::default(), cases: vec![case] };
    let cold = |case: Case| Case { run: Run::Cold(case.run.line()), ..case };
    let churn = |case: Case| Case { run: Run::Churn(case.run.line()), ..case };
    let kills = |case: Case| Case { run: Run::Kills(case.run.line()), ..case };
    let mut groups = vec![
        Group {
            store: Store::default(),
            cases: vec![
                case("put-1", "puts by one client", "put", figures::WRITES),
                case("put-64", "puts by 64 clients", "put --connections 8 --calls 8", figures::WRITES),
                case("put-1000", "puts by 1000 clients", "put --connections 10 --calls 100", figures::WRITES),
                case(
                    "insert-300",
                    "inserts of 70-byte keys and 512-byte values by 300 clients, as in KubeBrain's benchmark",
                    "put --connections 30 --calls 10 --keys 1000000000 --key-size 70 --value-size 512",
                    figures::KUBEBRAIN,
                ),
            ],
        },
        Group {
            store: Store::of(KEYS),
            cases: vec![
                case("get-1", "linearizable gets by one client", "get", figures::READS),
                case(
                    "get-64",
                    "linearizable gets by 64 clients",
                    "get --connections 8 --calls 8",
                    figures::READS,
                ),
                case(
                    "update-64",
                    "kube-apiserver's updates by 64 clients",
                    "txn-update --connections 8 --calls 8",
                    figures::WRITES,
                ),
                case(
                    "put-2k",
                    "2,000 puts per second",
                    "put --connections 8 --calls 8 --rate 2000",
                    figures::AT_RATE,
                ),
                case(
                    "mixed-2k",
                    "2,000 requests per second: 70 % gets, 20 % puts, 10 % updates",
                    "mixed --connections 8 --calls 8 --rate 2000 --mix get=70,put=20,update=10",
                    figures::AT_RATE,
                ),
                case(
                    "mixed-300",
                    "half gets, half puts of 512-byte values by 300 clients",
                    "mixed --connections 30 --calls 10 --value-size 512 --mix get=50,put=50",
                    figures::KUBEBRAIN,
                ),
            ],
        },
    ];
    for keys in sizes {
        let sized = |name, title: &str, line: &str, figures| {
            let line = format!("{line} --keys {keys}");
            Case { keys: Some(*keys), ..case(name, title, &line, figures) }
        };
        let summary =
            SUMMARY_CASES.iter().map(|&(name, title, line, figures)| sized(name, title, line, figures));
        groups.push(Group { store: Store::of(*keys), cases: summary.collect() });
        groups.push(Group {
            store: Store::of(*keys),
            cases: vec![
                sized(
                    "get-absent",
                    "gets of a missing key, one client",
                    "get --prefix /absent/",
                    figures::SMALL,
                ),
                sized("count", "a count of all keys, one client", "count --prefix /load/", figures::SMALL),
                sized(
                    "page-first",
                    "the first page of 500 keys",
                    "page --prefix /load/ --pages first",
                    figures::SMALL,
                ),
                sized(
                    "page-any",
                    "a page of 500 keys, starting at a random key",
                    "page --prefix /load/ --pages random",
                    figures::SMALL,
                ),
                sized(
                    "list-stream",
                    "a list of all keys with RangeStream",
                    "range-stream --prefix /load/",
                    figures::LISTS,
                ),
                sized(
                    "list-unary",
                    "a list of all keys with one Range",
                    "range-stream --unary --prefix /load/",
                    figures::LISTS,
                ),
                sized("snapshot", "a snapshot, which the client discards", "snapshot", figures::SNAPSHOTS),
                Case { run: Run::Rest, ..sized("rest", "an idle server", "", figures::REST) },
                Case {
                    run: Run::Restart,
                    ..sized("restart", "kill -9, then a linearizable read", "", figures::RESTART)
                },
                cold(sized(
                    "list-cold",
                    "one list of all keys with RangeStream, after a restart with an empty page cache",
                    "range-stream --prefix /load/ --total 1",
                    figures::MEMORY,
                )),
            ],
        });
        groups.push(Group {
            store: Store { is_scattered: true, ..Store::of(*keys) },
            cases: vec![
                sized(
                    "count-any",
                    "a count from a random key, of keys written in random order",
                    "count --random-start",
                    figures::SMALL,
                ),
                sized(
                    "count-old",
                    "count-any at a random revision",
                    "count --random-start --random-revision",
                    figures::SMALL,
                ),
                sized(
                    "long-puts",
                    "30 s of puts to random keys by 64 clients",
                    "put --connections 8 --calls 8 --seconds 30",
                    figures::STEADY,
                ),
                kills(sized(
                    "long-kills",
                    "kill -9 at a random moment of long-puts, then a linearizable read; ten times",
                    "put --connections 8 --calls 8 --seconds 60",
                    figures::KILLS,
                )),
            ],
        });
        for (name, title, fills_quota) in [
            (
                "storm",
                "500 heartbeats per second, while 16 clients list all pods and 512 put 100 KB values up to the quota",
                true,
            ),
            (
                "storm-below-quota",
                "500 heartbeats per second, while 16 clients list all pods and 512 put up to 200 MB/s below the quota",
                false,
            ),
        ] {
            let quota_bytes = fills_quota.then(|| storm::quota_bytes(*keys));
            let run = Run::Storm(Storm { seconds, fills_quota });
            groups.push(Group {
                store: Store { prefix: Some(storm::PODS), quota_bytes, ..Store::of(*keys) },
                cases: vec![Case { run, ..sized(name, title, "", figures::STORM) }],
            });
        }
    }
    groups.extend([
        Group {
            store: Store::default(),
            cases: vec![
                case(
                    "watch-100",
                    "2,000 puts per second to 100 watchers",
                    "watch --watchers 100 --connections 10 --rate 2000",
                    figures::FANOUT,
                ),
                case(
                    "progress",
                    "20 progress requests per second under 5,000 events per second",
                    "watch --watchers 5 --connections 5 --rate 1000 --progress 20",
                    figures::PROGRESS,
                ),
            ],
        },
        alone(case(
            "watch-10k",
            "10,000 watchers on 100 connections, 2,000 events per second",
            "watch --watchers 10000 --connections 100 --prefixes 1000 --rate 200",
            figures::CROWD,
        )),
        alone(case(
            "beside-lease",
            "2,000 puts per second while leases of 100,000 keys are revoked",
            "beside --background lease",
            figures::BESIDE,
        )),
        alone(case(
            "beside-delete",
            "2,000 puts per second while 100,000 keys at a time are deleted",
            "beside --background delete",
            figures::BESIDE,
        )),
        alone(case(
            "beside-catch-up",
            "2,000 puts per second while a watcher catches up on 500,000 changes",
            "beside --background catch-up",
            figures::BESIDE,
        )),
        alone(case(
            "beside-list",
            "2,000 puts per second while 100,000 keys are listed",
            "beside --background stream --background-value-size 1024",
            figures::BESIDE,
        )),
        alone(case(
            "beside-compact",
            "2,000 puts per second while 100,000 changes are compacted",
            "beside --background compact",
            figures::BESIDE,
        )),
        alone(case(
            "beside-snapshot",
            "2,000 puts per second while snapshots of 100,000 keys are taken",
            "beside --background snapshot --background-value-size 1024",
            figures::BESIDE,
        )),
        Group {
            store: Store { own_flags: Some(&[]), ..Store::default() },
            cases: vec![case(
                "beside-checkpoint",
                "2,000 puts per second and a checkpoint of 100,000 keys each second; Keelson only",
                "beside --background checkpoint --background-value-size 1024",
                figures::BESIDE,
            )],
        },
        Group {
            store: Store { own_flags: Some(&["--scrub-interval=1s"]), ..Store::of(KEYS) },
            cases: vec![case(
                "beside-scrub",
                "put-2k while the scrub runs at its highest rate; Keelson only",
                "put --connections 8 --calls 8 --rate 2000",
                figures::AT_RATE,
            )],
        },
        alone(case(
            "kubemix",
            "a Kubernetes cluster of 3,000 nodes, two API servers",
            "kubemix --nodes 3000 --apiservers 2 --scan-seconds 60 --compact-seconds 10",
            figures::CLUSTER,
        )),
        Group {
            store: Store::default(),
            cases: vec![
                case(
                    "long-steady",
                    "the second minute of puts by 64 clients",
                    "put --connections 8 --calls 8 --warm-up 60 --seconds 60",
                    figures::STEADY,
                ),
                case(
                    "long-steady-5k",
                    "5,000 puts per second for 30 s, after long-steady",
                    "put --connections 8 --calls 8 --rate 5000 --seconds 30",
                    figures::STEADY_AT_RATE,
                ),
            ],
        },
        Group {
            store: Store::of(MILLION),
            cases: vec![
                case(
                    "long-list",
                    "a million keys, listed once with RangeStream",
                    "range-stream --prefix /load/ --total 1",
                    figures::MEMORY,
                ),
                churn(case(
                    "long-churn",
                    "a million keys, overwritten a million times",
                    "put --connections 8 --calls 8 --keys 1000000 --total 1000000",
                    figures::CHURN,
                )),
            ],
        },
        Group {
            store: Store::of(2 * KEYS),
            cases: vec![churn(case(
                "long-overwrites",
                "200,000 keys, overwritten ten times each",
                "put --connections 8 --calls 8 --keys 200000 --total 2000000",
                figures::CHURN,
            ))],
        },
        Group {
            store: Store::default(),
            cases: vec![
                case(
                    "long-cluster",
                    "a minute of a Kubernetes cluster of 50,000 nodes and 2,000,000 pods, one API server",
                    "kubemix --nodes 50000 --pods-by-node 40 --churn 20 --seconds 60 --values random",
                    figures::CLUSTER,
                ),
                case(
                    "long-cluster-list",
                    "one list of that cluster's keys with RangeStream",
                    "range-stream --prefix /registry/ --total 1",
                    figures::MEMORY,
                ),
                Case {
                    run: Run::Restart,
                    ..case("long-cluster-restart", "a restart with that cluster's keys", "", figures::RESTART)
                },
            ],
        },
    ]);
    groups.extend(distance::CASES.map(|(name, distance)| Group {
        store: Store { distance: Some(distance), ..Store::of(distance::KEYS) },
        cases: vec![Case { run: Run::Distance, ..case(name, &distance.title(), "", figures::DISTANCE) }],
    }));
    groups.extend(resume::CASES.map(|(name, watched, what)| {
        let Backlog { clients, changes } = backlog;
        let title = format!("{clients} clients resume watching {what}, behind {changes} changes of 1 KiB");
        alone(Case { run: Run::Resume(watched, backlog), ..case(name, &title, "", figures::RESUME) })
    }));
    groups
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::CommandLine;

    #[test]
    fn every_case_is_a_command_line_that_parses() {
        let all =
            |values| picked(&["*".to_owned()], 3.0, &[1000], values, Backlog::default()).expect("all cases");
        for group in [Content::Random, Content::Realistic].into_iter().flat_map(all) {
            for case in group.cases {
                let line = case.run.line();
                if line.is_empty() {
                    continue;
                }
                let words = std::iter::once("keelson-load").chain(line.split_whitespace());
                CommandLine::try_parse_from(words.chain(["--json", "--server-pid", "1"])).expect(case.name);
            }
        }
    }

    #[test]
    fn realistic_values_replace_only_the_default_ones() {
        for (name, want) in
            [("summary-put", (true, true)), ("mixed-300", (true, false)), ("storm", (false, false))]
        {
            let group = &picked(&[name.to_owned()], 1.0, &[1000], Content::Realistic, Backlog::default())
                .expect(name)[0];
            let has_flag = group.cases[0].run.line().contains(REALISTIC);
            assert_eq!((group.store.is_realistic, has_flag), want, "{name}");
        }
    }

    #[test]
    fn cases_are_picked_by_name_or_by_how_they_begin() {
        let names = |picked: &[&str]| -> Vec<String> {
            let picked: Vec<String> = picked.iter().map(|name| (*name).to_owned()).collect();
            let groups = super::picked(&picked, 1.0, &[1000, 2_500_000], Content::Random, Backlog::default())
                .expect("known names");
            groups.iter().flat_map(|group| group.cases.iter().map(Case::id)).collect()
        };
        assert_eq!(names(&["put-1", "put-1000"]), ["put-1", "put-1000"]);
        assert_eq!(
            names(&["page*"]),
            ["page-first, 1k keys", "page-any, 1k keys", "page-first, 2.5M keys", "page-any, 2.5M keys"]
        );
        assert!(
            super::picked(&["got".to_owned()], 1.0, &[1000], Content::Random, Backlog::default()).is_err()
        );
        assert_eq!(names(&["long-o*"]), ["long-overwrites"]);
        let all = names(&[]);
        assert!(all.iter().all(|name| !name.starts_with(LONG)), "what takes minutes runs only when named");
        assert!(all.iter().all(|name| !name.starts_with("storm")), "storms run only when named");
        assert!(all.iter().all(|name| !name.starts_with("resume")), "as do the resume cases");
        let different: std::collections::BTreeSet<_> = all.iter().collect();
        assert_eq!(all.len(), different.len(), "no two cases keep their samples under one id");
    }
}
