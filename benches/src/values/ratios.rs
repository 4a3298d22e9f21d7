//! How well the values of a history of puts compress, by resource: the measure by which generated values are
//! held to real ones.
//!
//! The earlier half of a resource's values trains the dictionary, and all shares are of the later half. Each
//! value is compressed on its own, with zstd at level 1.
//!
//! LAYOUT of a recording, repeated in revision order (little-endian): | key length u32 | key | value length u32 | value |

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, Bytes};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use serde::Serialize;
use zstd::bulk::Compressor;

use super::{Generator, Kind, POD_VERSIONS};

const LEVEL: i32 = 1;
const DICTIONARY_BYTES: usize = 32 << 10;
/// A dictionary is trained on about this much at most, drawn from the earlier half.
const TRAINING_BYTES: usize = 1 << 20;
/// A resource with fewer values has no row.
pub(crate) const VALUES_MIN: usize = 50;

/// Keys and values, in the order of their puts.
pub(crate) type History = Vec<(Bytes, Bytes)>;

/// The figures of one resource. A share is compressed bytes divided by original bytes.
#[derive(Debug, Serialize)]
pub(crate) struct Ratios {
    /// The resource's name, which is the second segment of its keys.
    pub(crate) resource: String,
    pub(crate) values: usize,
    pub(crate) mean_bytes: usize,
    pub(crate) alone: f64,
    /// The share for updates only, each with the key's previous value as its dictionary; `None` without
    /// updates.
    pub(crate) previous: Option<f64>,
    /// The share with a trained dictionary, or `None` if zstd can train no dictionary on these values.
    pub(crate) dictionary: Option<f64>,
}

/// Reads a recording.
///
/// # Errors
/// The offset of the record that the file ends in.
pub(crate) fn recorded(mut file: Bytes) -> Result<History, usize> {
    let (total, mut history) = (file.len(), Vec::new());
    while !file.is_empty() {
        let offset = total - file.len();
        let mut field = || {
            let bytes = file.try_get_u32_le().map_err(|_| offset)? as usize;
            if bytes > file.len() { Err(offset) } else { Ok(file.split_to(bytes)) }
        };
        history.push((field()?, field()?));
    }
    Ok(history)
}

/// A history of generated objects of each kind, under the names of the resources that they stand for.
pub(crate) fn generated(seed: u64) -> History {
    let (generator, mut history) = (Generator::new(seed), Vec::new());
    for (kind, resource, objects, versions) in [
        (Kind::Pod, "pods", 300, POD_VERSIONS),
        (Kind::ReplicaSet, "replicasets", 200, 4),
        (Kind::Node, "minions", 100, 4),
        (Kind::Event, "events", 2000, 1),
        (Kind::Lease, "leases", 500, 4),
        (Kind::Application, "example.com", 200, 4),
    ] {
        for id in 0..objects {
            let key = Bytes::from(format!("/registry/{resource}/{id}"));
            history.extend((0..versions).map(|version| (key.clone(), generator.value(kind, id, version))));
        }
    }
    history
}

/// The figures of each resource with at least [`VALUES_MIN`] values, the one with most bytes first.
///
/// # Errors
/// What zstd reports.
pub(crate) fn measure(history: &History) -> io::Result<Vec<Ratios>> {
    let mut resources: BTreeMap<&[u8], Vec<Put>> = BTreeMap::new();
    let mut latest = BTreeMap::new();
    for (key, value) in history {
        let resource = key.split(|byte| *byte == b'/').nth(2).unwrap_or_default();
        resources.entry(resource).or_default().push(Put { value, previous: latest.insert(key, &value[..]) });
    }
    resources.retain(|_, puts| puts.len() >= VALUES_MIN);
    let mut all =
        resources.iter().map(|(name, puts)| of_resource(name, puts)).collect::<io::Result<Vec<_>>>()?;
    all.sort_by_key(|ratios| std::cmp::Reverse(ratios.values * ratios.mean_bytes));
    Ok(all)
}

struct Put<'a> {
    value: &'a [u8],
    previous: Option<&'a [u8]>,
}

fn of_resource(name: &[u8], puts: &[Put]) -> io::Result<Ratios> {
    let bytes = |puts: &[Put]| puts.iter().map(|put| put.value.len()).sum::<usize>();
    let (earlier, later) = puts.split_at(puts.len() / 2);
    // Samples are drawn at random, since every n-th value might always be the same version of an object.
    let (chance, mut random) = (TRAINING_BYTES as f64 / bytes(earlier) as f64, SmallRng::seed_from_u64(1));
    let samples: Vec<&[u8]> =
        earlier.iter().filter(|_| random.random_bool(chance.min(1.0))).map(|put| put.value).collect();
    let with = |dictionary: &[u8]| {
        let mut compressor = Compressor::with_dictionary(LEVEL, dictionary)?;
        share(later.iter().map(|put| Ok((compressor.compress(put.value)?.len(), put.value.len()))))
    };
    let against_previous = |(value, previous): (&[u8], &[u8])| {
        Ok((Compressor::with_dictionary(LEVEL, previous)?.compress(value)?.len(), value.len()))
    };
    let trained = zstd::dict::from_samples(&samples, DICTIONARY_BYTES).ok();
    Ok(Ratios {
        resource: name.escape_ascii().to_string(),
        values: puts.len(),
        mean_bytes: bytes(puts) / puts.len(),
        alone: with(&[])?.unwrap_or(1.0),
        previous: share(
            later.iter().filter_map(|put| Some((put.value, put.previous?))).map(against_previous),
        )?,
        dictionary: trained.as_deref().map(with).transpose()?.flatten(),
    })
}

/// Total compressed bytes divided by total original bytes, or `None` if the latter is 0.
fn share(sizes: impl Iterator<Item = io::Result<(usize, usize)>>) -> io::Result<Option<f64>> {
    let (mut left, mut whole) = (0, 0);
    for size in sizes {
        let (compressed, original) = size?;
        (left, whole) = (left + compressed, whole + original);
    }
    Ok((whole > 0).then(|| left as f64 / whole as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_values_compress_no_better_than_a_real_control_planes() {
        // These figures come from a recording by scripts/tests/kube/values.sh: the mean size, then the shares
        // alone, with the previous value and with a dictionary. The custom resource's are those of
        // argoproj.io. Generated events have no updates. A share may be 1 % below the real one.
        // The recording is of Kubernetes 1.34. Its script makes up the status of pods and nodes, and the
        // custom resources, and kube-apiserver encodes them.
        let real = [
            ("pods", 6009, 0.398, Some(0.030), 0.103),
            ("replicasets", 5400, 0.376, Some(0.007), 0.062),
            ("minions", 4750, 0.443, Some(0.035), 0.232),
            ("events", 672, 0.688, None, 0.212),
            ("leases", 506, 0.732, Some(0.070), 0.160),
            ("example.com", 2368, 0.283, Some(0.063), 0.154),
        ];
        let generated = measure(&generated(1)).expect("zstd works");
        assert_eq!(generated.len(), real.len());
        for (resource, bytes, alone, previous, dictionary) in real {
            let got = generated.iter().find(|ratios| ratios.resource == resource).expect(resource);
            assert!((bytes * 2 / 3..bytes * 2).contains(&got.mean_bytes), "{got:?}");
            for (got_share, real) in
                [(Some(got.alone), Some(alone)), (got.previous, previous), (got.dictionary, Some(dictionary))]
            {
                let within = got_share
                    .zip(real)
                    .is_none_or(|(got, real): (f64, f64)| (0.99 * real..real + 0.1).contains(&got));
                assert!(within && got_share.is_some() == real.is_some(), "{got:?}: real is {real:?}");
            }
        }
    }

    #[test]
    fn keelson_stores_pods_in_at_most_22_percent_of_their_size() {
        let compressor = engine::compression::Compressor::new(engine::CompressionOptions::enabled());
        let generator = Generator::new(1);
        for id in 0..10_000 {
            let pod = generator.value(Kind::Pod, id.into(), id % POD_VERSIONS);
            assert!(compressor.compress(format!("/registry/pods/{id}").as_bytes(), &pod).is_some());
            if let Some(trained) = compressor.train() {
                compressor.set_dictionaries([trained.with_id(id).expect("it is valid").into()]);
            }
        }
        let stats = compressor.stats();
        assert!(
            stats.stored_bytes * 100 <= stats.original_bytes * 20,
            "keys and the index add 2 %: {stats:?}"
        );
    }

    #[test]
    fn a_dictionary_has_not_seen_the_values_that_it_is_measured_on() {
        let pool =
            crate::load::payload::Values::new(1 << 20, 1).pick(&mut crate::load::payload::slot_random(1, 0));
        let put =
            |at: usize| (Bytes::from(format!("/registry/noise/{at}")), pool.slice(at * 300..(at + 1) * 300));
        let ratios = measure(&(0..200).map(put).collect()).expect("zstd works");
        assert!(
            ratios[0].alone >= 1.0 && ratios[0].dictionary.is_none_or(|share| share >= 1.0),
            "{ratios:?}"
        );
        assert_eq!(ratios[0].previous, None);
    }

    #[test]
    fn a_truncated_recording_is_rejected_with_its_offset() {
        let file = Bytes::from_static(b"\x01\0\0\0k\x02\0\0\0v1\x01\0\0\0k\0\0\0\0");
        assert_eq!(recorded(file.clone()), Ok(vec![("k".into(), "v1".into()), ("k".into(), "".into())]));
        for (end, offset) in [(2, 0), (10, 0), (12, 11), (19, 11)] {
            assert_eq!(recorded(file.slice(..end)), Err(offset), "cut at {end}");
        }
    }
}
