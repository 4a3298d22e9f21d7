//! The command line: the subcommands, with examples in `--help`. Each module has the options of a subcommand,
//! and the function that runs it.

mod beside;
mod compare;
mod compression;
mod cores;
mod kube;
mod leases;
mod loads;
mod nodes;
mod scale_out;
mod servers;
mod stalls;
mod transfers;
mod unread;
mod watch;

use clap::{Parser, Subcommand, ValueEnum};

pub(crate) use beside::BesideArgs;
pub(crate) use cores::CoresArgs;
pub(crate) use scale_out::{ScaleOutArgs, ScaleOutCase};
pub(crate) use stalls::{Operation, StallsArgs, Topology};

use crate::client::Failure;
use crate::files;

const EXAMPLES: &str = "\
Examples:
  Throughput of puts with 64 callers, and what they cost the server:
    keelson-load put --connections 8 --calls 8 --seconds 10 --server-pid $(pidof etcd)
  Latency at a fixed 2,000 puts a second, waiting included (open loop):
    keelson-load put --connections 8 --calls 8 --rate 2000 --seconds 10
  A store of 200,000 keys, then pages of 500 of it:
    keelson-load load --keys 200000
    keelson-load page --keys 200000 --limit 500 --pages walk --total 400
  100 watchers of a prefix that is written 2,000 times a second: how fast do events arrive, and what do they cost?
    keelson-load watch --watchers 100 --rate 2000 --seconds 10 --server-pid $(pidof etcd)
  What do thousands of streams cost whose clients have stopped reading?
    keelson-load unread --streams 2000 --server-pid $(pidof etcd)
  What does revoking a lease with 100,000 keys do to everybody else's puts?
    keelson-load beside --background lease
  A cluster of 5,000 nodes with two API servers, one of them restarted in the middle:
    keelson-load kubemix --nodes 5000 --apiservers 2 --seconds 60 --storm restart --server-pid $(pidof etcd)
  Keelson beside etcd: the puts, and pages and counts of stores of two sizes; five rounds of each:
    keelson-load compare 'put*' count 'page*' --keys 100000,1000000
  What does value compression save, and what does it cost?
    keelson-load compression --members 3
  What does each member do and hold, in clusters of one, two and three replica sets?
    keelson-load scale-out
  Which thread would limit a member with eight cores, before and after a change?
    keelson-load cores --keelson before=old/keelson --keelson after=new/keelson --threads

--endpoint takes the URLs of several members, separated by commas; connections go to them in turn.
https:// endpoints are reached as etcdctl reaches them, with the files that ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY name.

Exit status: 0 if all went well, 1 if a call or a check failed, 2 for a wrong command line.";

/// Load generator for any etcd endpoint.
#[derive(Debug, Parser)]
#[command(name = "keelson-load", version, after_help = EXAMPLES)]
pub(crate) struct CommandLine {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Put random values to random keys.
    Put(loads::PutArgs),
    /// Update random keys as kube-apiserver does: put if the mod revision matches, otherwise get.
    TxnUpdate(loads::LoadArgs),
    /// Read random keys.
    Get(loads::GetArgs),
    /// Authenticate with a password repeatedly.
    Login(loads::LoginArgs),
    /// List all keys or one page; responses are measured in bytes, not decoded.
    List(loads::ListArgs),
    /// Count all keys and print the count.
    Count(loads::CountArgs),
    /// Write every key once.
    Load(loads::FillArgs),
    /// Read pages of a list: the first page, all pages in order, or random pages.
    Page(loads::PageArgs),
    /// List all keys repeatedly with RangeStream; reports throughput, CPU and memory.
    RangeStream(loads::StreamArgs),
    /// Download snapshots repeatedly and discard them; reports time, CPU and memory.
    Snapshot(loads::LoadArgs),
    /// Run a weighted mix of requests.
    Mixed(loads::MixedArgs),
    /// Compare put latency at a fixed rate with and without background work.
    Beside(BesideArgs),
    /// Run watchers and a writer; reports events per second, put-to-event latency, memory and watch setup time.
    Watch(watch::WatchArgs),
    /// Open streams without reading them; reports the server's memory use and whether it is released.
    Unread(unread::UnreadArgs),
    /// Grant or renew many leases.
    Leases(leases::LeasesArgs),
    /// Simulate the workload of a Kubernetes cluster of a given size.
    Kubemix(kube::KubeArgs),
    /// Benchmark etcd and Keelson in alternating rounds; writes medians, spreads and ratios as a table and plots.
    ///
    /// Distance cases: after 2 s of warm-up, one client puts 500 new keys of 1 KiB per second, and watches
    /// them at every member. Another sends 250 linearizable gets per second. Latency counts from the
    /// scheduled start. In `distance-groups`, 70 % of the writes are outside the home group.
    ///
    /// Resume cases: `--changes` puts of the first 1 KiB of a pod go to 1,000 busy keys. A follower, or the
    /// only member, is killed and restarted. Once it is idle, `--clients` clients connect to it at once, and
    /// watch from before those puts. Each must get exactly its events, in order. The time and the CPU time
    /// include the TLS handshakes. After a second restart the storm is repeated, while another client of that
    /// member puts a key 500 times per second, and watches it. The latencies are those of the puts that it
    /// sends during the storm.
    ///
    /// Storm cases: the store starts with `--keys` pods of 1 KiB. Three loads then run against the leader for
    /// four times `--seconds`. Each is a separate process, so that generating the storm does not delay the
    /// heartbeats. Peak RSS is that of the largest member meanwhile. The loads are:
    ///
    /// `list --prefix /registry/pods/ --connections 16`
    ///
    /// `put --prefix /registry/configmaps/shop/ --value-size 100000 --connections 8 --calls 64`
    ///
    /// `put --prefix /registry/leases/kube-node-lease/ --value-size 500 --keys 5000 --calls 64 --rate 500`
    ///
    /// `storm` has a quota of 7,500 bytes per pod, and at least 150 MB. Its cleanup deletes the large values,
    /// compacts, and waits until no alarm is active; etcd also needs a defragmentation and `alarm disarm`.
    /// `storm-below-quota` has 64 GiB, at most 2,000 large puts per second, and no cleanup.
    ///
    /// Recovery is the throughput of 100-byte puts by 64 clients after the storm, divided by that before it.
    /// They run for `--seconds` both times. The baseline omits its first fifth. The second run starts when
    /// the storm's last request and the cleanup have finished, and only its last fifth counts. Both delays
    /// are reported, the cleanup's only if an alarm was raised.
    Compare(compare::CompareArgs),
    /// Run kubemix on etcd or Keelson at growing sizes, until one exceeds the latency bounds; writes a table and a plot.
    Nodes(nodes::NodesArgs),
    /// Measure transactional transfers per second on etcd, and on Keelson with one and three raft groups; prints a table.
    Transfers(transfers::TransfersArgs),
    /// Measure how long operations on a million keys delay other puts, with one raft group, three, and two replica sets; prints a table.
    ///
    /// The members have the default timeouts, and the reconciler is paused. The keys have 12 bytes and values
    /// of one byte, and are divided equally among the groups or sets. Each operation goes to the first
    /// member. A revocation and an expiry each get a new cluster, as does the row after a failure. An expiry
    /// counts from the lease's deadline.
    ///
    /// Checks: a comparison or guard must be true, and false with a bound that is lower by one. After a move,
    /// the ranges must have their new groups, and every member must count all keys. After the other
    /// operations it must count none.
    ///
    /// Longest put: each group that owns keys has one more key, outside the operation's range. One caller per
    /// member puts it, with pauses of 25 ms, until 2 s after the operation. "Where" gives the group and the
    /// member of the slowest put.
    ///
    /// Elections: the groups whose highest term on any member has changed, which includes handovers of
    /// leadership.
    ///
    /// If the request of a deletion or revocation times out, the row says so, and is still measured until the
    /// keys are gone. A failed request or check, or an election, gives exit status 1 after the remaining
    /// rows. The members' last warnings go to stderr.
    Stalls(StallsArgs),
    /// Measure bytes written, sent and stored, CPU and latency: of etcd, and of Keelson with value compression on and off.
    Compression(compression::CompressionArgs),
    /// Print how well the realistic values compress by resource, and those of a real control plane.
    Ratios(compression::RatiosArgs),
    /// Measure clusters of several sizes: the cost per member, and the capacity.
    ScaleOut(ScaleOutArgs),
    /// Measure the total and the serial CPU time per operation, to estimate the rate on many cores.
    ///
    /// Three members use mutual TLS. Each load has 864 calls in flight, spread over all members. The keys
    /// have three prefixes; with three groups, each group owns one, and that of `apiservers` is outside the
    /// home group.
    ///
    /// In each round, every binary gets a new cluster for each number of groups, and the order of the
    /// binaries alternates. The loads run on it in turn, once the groups have different leaders and the pods
    /// and dictionaries exist. Each prints the members' process IDs for `perf`.
    ///
    /// A measurement ends when every member has applied all writes and every watch has all events. A failed
    /// request or compare, a missing or misordered event, or an election gives exit status 1.
    ///
    /// Columns: "serial" is the CPU time per operation of the busiest thread of any member, from `schedstat`,
    /// and "where" names it; the leader is that of the home group. "Busiest member" and "all members" count
    /// all their threads. "Writes per entry" covers the entries of all groups, including those that assign
    /// revisions, and "writes per sync" the syncs of an average member. "Other cores" is what other processes
    /// and the kernel's threads used meanwhile.
    ///
    /// etcd's serial time is a share of the leader's CPU time, from its pprof profile: the apply loop plus
    /// the backend's commits, which share a lock, or if greater another goroutine (raft, the WAL, the read
    /// index, or one of a client connection or watch stream). Assists to the garbage collector do not count.
    ///
    /// The check runs `pods` on a single member: with forced shards, and then without them, pinned to one
    /// core and to two. The generator runs on the remaining cores, or shares the member's if there are none.
    /// The first run predicts the others as one operation per the longest of: the serial time; the member's
    /// CPU time divided by its cores; that of the generator, which is one thread; and that of both, divided
    /// by the machine's cores.
    Cores(CoresArgs),
    /// Measure the time from server start to the first linearizable read, then kill the server.
    StartTime(servers::StartTimeArgs),
}

/// Runs a subcommand; whether all went well.
///
/// # Errors
/// [`Failure`] if it could not be run. Failed calls and findings are printed and give `false`.
pub(crate) async fn run(command: Command) -> Result<bool, Failure> {
    match command {
        Command::Put(args) => loads::put(&args).await,
        Command::TxnUpdate(args) => loads::txn_update(&args).await,
        Command::Get(args) => loads::get(&args).await,
        Command::Login(args) => loads::login(&args).await,
        Command::List(args) => loads::list(&args).await,
        Command::Count(args) => loads::count(&args).await,
        Command::Load(args) => loads::fill(&args).await,
        Command::Page(args) => loads::page(&args).await,
        Command::RangeStream(args) => loads::range_stream(&args).await,
        Command::Snapshot(args) => loads::snapshot(&args).await,
        Command::Mixed(args) => loads::mixed(&args).await,
        Command::Beside(args) => beside::beside(&args).await,
        Command::Watch(args) => watch::watch(&args).await,
        Command::Leases(args) => leases::leases(&args).await,
        Command::Unread(args) => unread::unread(&args).await,
        Command::Kubemix(args) => kube::kubemix(&args).await,
        Command::Compare(args) => compare::compare(&args).await,
        Command::Nodes(args) => nodes::nodes(&args).await,
        Command::Transfers(args) => transfers::transfers(&args).await,
        Command::Stalls(args) => crate::stalls::run(&args, &files::keelson(&args.keelson)?).await,
        Command::Compression(args) => compression::compression(&args).await,
        Command::Ratios(args) => compression::ratios(&args),
        Command::ScaleOut(args) => scale_out::scale_out(&args).await,
        Command::Cores(args) => cores::cores(&args).await,
        Command::StartTime(args) => servers::start_time(&args).await,
    }
}

/// Prints a report, as JSON or as text.
fn print<R: serde::Serialize>(report: &R, as_json: bool, text: impl Fn(&R) -> String) -> Result<(), Failure> {
    println!("{}", if as_json { files::json(report)? } else { text(report) });
    Ok(())
}

/// The name of an option's value on the command line.
pub(crate) fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().to_owned()
}

fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
        _ => Err("must be a number above 0".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::CommandFactory;

    use super::loads::{CountArgs, PutArgs};
    use super::*;
    use crate::load::driver::Limit;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let words = std::iter::once("keelson-load").chain(line.split_whitespace());
        Ok(CommandLine::try_parse_from(words)?.command)
    }

    #[test]
    fn subcommands_and_flags_of_the_releases_exist() {
        compat::surface::assert_commands_exist("keelson-load", |words| {
            CommandLine::try_parse_from(words).expect_err("help").to_string()
        });
    }

    #[test]
    fn the_definition_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn limits_by_option() {
        for (line, total, want, why) in [
            ("put", None, Limit::Time(Duration::from_secs(5)), "five seconds if nothing is said"),
            ("put --seconds 0.5", None, Limit::Time(Duration::from_millis(500)), "by time"),
            ("put --total 7", None, Limit::Operations(7), "by operations"),
            ("count", Some(1), Limit::Operations(1), "once if nothing is said"),
            ("count --seconds 2", Some(1), Limit::Time(Duration::from_secs(2)), "said"),
        ] {
            let (Command::Put(PutArgs { load: args, .. }) | Command::Count(CountArgs { load: args, .. })) =
                parse(line).expect(line)
            else {
                panic!("{line}")
            };
            assert_eq!(args.plan(total).limit, want, "{why}");
        }
    }

    #[test]
    fn wrong_lines_are_refused() {
        for (line, why) in [
            ("put --total 5 --seconds 5", "two limits"),
            ("put --connections 0", "no connection"),
            ("put --rate 0", "never"),
            ("put --hard-stop --seconds 1", "no schedule"),
            ("put --rate nan", "no number"),
            ("put --endpoint https://127.0.0.1", "no port"),
            ("list --keys-only --count-only", "two answers"),
            ("start-time", "no server"),
            ("page --limit 0", "no page"),
            ("mixed --mix get", "no weight"),
            ("beside", "beside what"),
            ("beside --background lease --pieces 0", "no lease"),
            ("kubemix --nodes 0", "no cluster"),
            ("compression --members 0", "no cluster"),
            ("compare --rounds 0", "nothing to compare"),
            ("compare resume-key --clients 0", "no watch to resume"),
            ("cores --groups 4", "more groups than prefixes"),
            ("cores --keelson =x", "no name"),
            ("cores --keys 863", "a caller without a key"),
            ("stalls --keys 2", "a group without a key"),
            ("watch --watchers 0", "nobody watches"),
            ("watch --value-size 15", "no room for the stamp"),
            ("watch --progress 0", "never asks"),
        ] {
            assert!(parse(line).is_err(), "{line}: {why}");
        }
    }
}
