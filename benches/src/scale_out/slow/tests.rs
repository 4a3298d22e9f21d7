//! The rules by which samples count and reach the page, and the plan of a round.

use clap::Parser as _;

use super::samples::{Kubemix, VALIDATIONS, validations};
use super::shape::{Shape, Subject};
use super::*;
use crate::cli::{Command, CommandLine};
use crate::kube::objects::{Names, WRITTEN};
use crate::load::payload::slot_random;

fn args(line: &str) -> ScaleOutArgs {
    let words = ["keelson-load", "scale-out"].into_iter().chain(line.split_whitespace());
    let Command::ScaleOut(args) = CommandLine::try_parse_from(words).unwrap().command else { unreachable!() };
    args
}

fn sample(subject: Subject, load: Load, rate: f64, event_rate: Option<f64>) -> Sample {
    let (figures, cpu) =
        (Figures { rate, event_rate, ..Figures::default() }, Cpu { spare: 0.5, ..Cpu::default() });
    Sample { subject, load, factor: 4, seconds: 2.0, figures, cpu }
}

#[test]
fn shapes_become_flags() {
    for (text, want) in [
        ("1", ""),
        ("3", ""),
        ("3x3", "--raft-groups=3 --raft-boundaries=b"),
        ("9", "--replication-factor=3 --raft-boundaries=b"),
        ("9x9", "--replication-factor=3 --raft-groups=10 --raft-boundaries=b"),
    ] {
        assert_eq!(text.parse::<Shape>().unwrap().flags(&["b".to_owned()]).join(" "), want);
    }
    for text in ["", "0", "4", "3x0", "9x4", "3x", "102"] {
        assert!(text.parse::<Shape>().is_err(), "{text}");
    }
}

#[test]
fn cases_share_clusters_except_for_kubemix() {
    let plan = |line| {
        Vec::from_iter(plan::trials(&args(line)).iter().map(|it| format!("{}: {:?}", it.subject, it.loads)))
    };
    assert_eq!(
        plan("capped --cap-percent 15"),
        [3, 6, 9].map(|members| format!("{members} members: [Puts, Watched]"))
    );
    assert_eq!(plan("gets --shapes 9 --baseline bin/old"), ["3 members, old: [Gets]", "9 members: [Gets]"]);
    assert_eq!(
        plan("kubemix lag puts validate --shapes 9 --nodes 100,200"),
        [
            "1 member: [Puts]",
            "1 member, on a real core: [Puts]",
            "9 members: [Puts, Lag]",
            "9 members, twice the factor: [Puts]",
            "9 members, twice the quota and period: [Puts]",
            "9 members: [Kubemix(100)]",
            "9 members: [Kubemix(200)]",
        ]
    );
}

#[test]
fn a_rate_counts_only_if_the_watchers_receive_98_percent() {
    let tables = page::tables(&[
        sample(Shape::THREE.standard(), Load::Watched, 1000.0, Some(980.0)),
        sample(Shape::NINE.standard(), Load::Watched, 3000.0, Some(2939.0)),
        sample(Shape::NINE.standard(), Load::Paced, 2000.0, Some(2000.0)),
    ]);
    assert!(tables.contains("| 9 members | 2000 (2.00×) |"), "{tables}");
}

#[test]
fn kubemix_holds_a_size_without_errors_and_within_the_bounds() {
    let samples =
        [(100, 0, 1.0), (200, 0, 249.0), (300, 0, 250.0), (400, 1, 1.0)].map(|(nodes, errors, ms)| {
            let mut sample = sample(Shape::THREE.standard(), Load::Kubemix(nodes), 1.0, Some(1.0));
            sample.figures.kubemix = Some(Kubemix { errors, p99_ms: [ms; 3] });
            sample
        });
    assert!(page::tables(&samples).contains("| 3 members | 200 (1.00×) |\n"));
}

#[test]
fn only_sustained_growth_of_the_lag_is_reported() {
    for (lag_ms, grows, why) in [
        ([10, 20, 30, 40, 50, 60, 70, 80, 90, 100], true, "steady growth"),
        ([10, 50, 90, 90, 90, 95, 90, 95, 99, 95], false, "a plateau"),
        ([5, 5, 5, 5, 5, 5, 5, 5, 300, 5], false, "one stall"),
        ([1, 1, 1, 1, 1, 1, 1, 4, 4, 4], false, "noise"),
    ] {
        assert_eq!(
            Figures { lag_ms: Some(lag_ms.map(f64::from)), ..Figures::default() }.lag_grows(),
            grows,
            "{why}"
        );
    }
}

#[test]
fn a_validation_allows_a_fifth_in_either_direction() {
    for control in VALIDATIONS {
        for (rate, is_close) in [(79.0, false), (81.0, true), (119.0, true), (121.0, false)] {
            let samples = [
                sample(control.clone(), Load::Puts, 100.0, None),
                sample(control.shape.standard(), Load::Puts, rate, None),
            ];
            assert_eq!(Vec::from_iter(validations(&samples)), [(control.clone(), rate / 100.0, is_close)]);
        }
    }
}

#[test]
fn runs_accumulate_by_setup_and_busy_samples_stay_off_the_page() {
    let directory = tempfile::tempdir().unwrap();
    for (options, rate, spare, median, why) in [
        ("--label a", 1000.0, 0.5, 1, "the first run"),
        ("--label a", 3000.0, 0.5, 2, "accumulates"),
        ("--label a", 9000.0, 0.1, 2, "busy"),
        ("--label b", 9000.0, 0.1, 2, "busy, with another build"),
        ("--label b", 7000.0, 0.5, 7, "another build"),
        ("--label b --no-tls", 9000.0, 0.5, 9, "other conditions"),
        ("--label b --no-tls --factor 99", 8000.0, 0.5, 8, "another factor"),
        ("--label a", 4000.0, 0.5, 3, "earlier samples are kept"),
    ] {
        let mut archive = Archive::open(directory.path()).unwrap();
        let mut sample = sample(Shape::THREE.standard(), Load::Puts, rate, None);
        sample.cpu.spare = spare;
        (0..3)
            .for_each(|_| archive.add(&setup(&args(options), Path::new("keelson")).unwrap(), sample.clone()));
        archive.save().unwrap();
        let (page, plot) = archive.render();
        assert!(page.contains(&format!("| 3 members | {median}000 (1.00×) |")), "{why}: {page}");
        assert!(plot.unwrap().contains(&format!("\"middle\" fill=\"#222\">{median}k<")), "{why}");
    }
}

#[test]
fn a_figure_needs_three_rounds_and_all_clusters_have_one_factor() {
    let (directory, args) = (tempfile::tempdir().unwrap(), args("puts --label a --shapes 3,9"));
    assert_eq!(plan::factor(&args, 2), 7);
    let mut archive = Archive::open(directory.path()).unwrap();
    for want in [false, false, true] {
        let sample = sample(Shape::THREE.standard(), Load::Gets, 1000.0, None);
        archive.add(&setup(&args, Path::new("keelson")).unwrap(), sample);
        assert_eq!(archive.render().0.contains("| cluster | gets/s |\n"), want);
    }
}

#[test]
fn every_group_gets_an_equal_part_of_each_resource() {
    let (boundaries, names, mut random) = (kubemix::boundaries(3), Names::new(), slot_random(7, 0));
    for resource in WRITTEN {
        let mut counts = [0; 3];
        for _ in 0..3000 {
            let object = names.object(resource, &mut random);
            counts[boundaries.partition_point(|boundary| boundary.as_bytes() <= &object.key[..]) % 3] += 1;
        }
        assert!(counts.iter().all(|count| (850..1150).contains(count)), "{resource:?}: {counts:?}");
    }
}

#[test]
fn the_manual_shows_the_committed_samples() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/benchmarks");
    let read = |kind| std::fs::read_to_string(directory.join("scale-out-rates").with_extension(kind)).ok();
    let (page, plot) = Archive::open(&directory).unwrap().render();
    assert!((Some(page), plot) == (read("md"), read("svg")), "run `keelson-load scale-out --render`");
}
