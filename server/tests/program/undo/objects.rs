//! The changes to live Kubernetes objects that a restore skips, and the encryption keys that it rejects.

use serde_json::{Value, json};

use super::{Cluster, built_in, field, object, terminating};

/// An object in protobuf with the UID `u`, and further top-level fields.
fn typed(version: &str, kind: &str, fields: &[u8]) -> Vec<u8> {
    let types = [field(1, version.as_bytes()), field(2, kind.as_bytes())].concat();
    [&b"k8s\0"[..], &field(1, &types), &field(2, &[&field(1, &field(5, b"u")), fields].concat())].concat()
}

/// An object in JSON with the UID `u`.
fn in_json(version: &str, kind: &str, mut object: Value) -> Vec<u8> {
    (object["apiVersion"], object["kind"]) = (json!(version), json!(kind));
    object["metadata"]["uid"] = json!("u");
    object.to_string().into()
}

/// The line of the output that ends with a key.
fn line_of<'a>(text: &'a str, key: &str) -> &'a str {
    text.lines().find(|line| line.starts_with("skipped") && line.ends_with(key)).unwrap_or_default()
}

#[tokio::test]
async fn changes_that_kubernetes_never_makes_need_a_flag() {
    let nested =
        |kind, outer, tag, text: &str| typed("v1", kind, &field(outer, &field(tag, text.as_bytes())));
    let job = |status| in_json("batch/v1", "Job", json!({"status": status}));
    let service = |port, node_port| {
        in_json("v1", "Service", json!({"spec": {"ports": [{"port": port, "nodePort": node_port}]}}))
    };
    let secret = |flag: &[u8], data: &[u8]| typed("v1", "Secret", &[&field(2, data), flag].concat());
    let custom = |phase| in_json("example.com/v1", "Pod", json!({"status": {"phase": phase}}));
    let cron = |time| in_json("batch/v1", "CronJob", json!({"status": {"lastScheduleTime": time}}));
    let bitmap = |data| typed("v1", "RangeAllocation", &field(3, data));
    let (claim, volume) = ("PersistentVolumeClaim", "PersistentVolume");
    // The key, its value at the restore point and now, and why it is skipped.
    let cases = [
        ("/registry/pods/a/successor", built_in("old", b""), built_in("new", b""), "new UID"),
        ("/elsewhere/pods/a/successor", built_in("old", b""), built_in("new", b""), "new UID"),
        ("/registry/example.com/widgets/a/w", object("old", &[]), object("new", &[]), "new UID"),
        ("/registry/pods/a/scheduled", nested("Pod", 2, 10, ""), nested("Pod", 2, 10, "n"), "its node"),
        ("/registry/pods/a/done", nested("Pod", 3, 1, "Running"), nested("Pod", 3, 1, "Failed"), "its phase"),
        ("/registry/pods/a/leaving", built_in("u", b""), terminating("u"), "being deleted"),
        (
            "/registry/persistentvolumeclaims/a/c",
            nested(claim, 2, 3, ""),
            nested(claim, 2, 3, "v"),
            "its volume",
        ),
        ("/registry/persistentvolumes/v", nested(volume, 2, 4, "a"), nested(volume, 2, 4, "b"), "its claim"),
        ("/registry/jobs/a/j", job(json!({"active": 1})), job(json!({"succeeded": 1})), "its progress"),
        ("/registry/cronjobs/a/j", cron("1"), cron("2"), "last schedule time"),
        ("/registry/services/specs/a/moved", service(80, 30001), service(80, 30002), "node port"),
        ("/registry/ranges/servicenodeports", bitmap(b"a"), bitmap(b"b"), "allocation bitmap"),
        ("/registry/secrets/a/frozen", secret(b"", b"a"), secret(b"\x28\x01", b"a"), "immutable"),
        (
            "/registry/secrets/a/sealed",
            b"k8s:enc:aescbc:v1:k:a".into(),
            b"k8s:enc:aescbc:v1:k:b".into(),
            "encrypted",
        ),
        ("/registry/secrets/a/held", built_in("u", b""), built_in("u", &field(14, b"f")), "finalizers"),
        (
            "/registry/secrets/a/adopted",
            object("u", &["former"]),
            object("u", &["new"]),
            "owner Owner former",
        ),
        ("/registry/secrets/a/edited", secret(b"", b"a"), secret(b"", b"b"), ""),
        ("/registry/services/specs/a/edited", service(80, 30003), service(81, 30003), ""),
        ("/registry/example.com/pods/a/p", custom("Running"), custom("Failed"), ""),
        ("/app/not-kubernetes", object("old", &[]), object("new", &[]), ""),
    ];
    let (cluster, mut point) = (Cluster::new(1, "").await, 0);
    for (key, old, ..) in &cases {
        point = cluster.put(key, old).await;
    }
    for (key, _, new, _) in &cases {
        cluster.put(key, new).await;
    }
    let (succeeded, text) = cluster.run(format!("restore --prefix / --at {point}"));
    assert!(succeeded, "{text}");
    for (key, old, new, reason) in &cases {
        assert!(line_of(&text, key).contains(reason), "{key}: {text}");
        assert_eq!(cluster.values(key).await, [&(if reason.is_empty() { old } else { new })[..]], "{key}");
    }
    cluster.check(
        format!("restore --exact-key {} --at {point}", cases[0].0),
        Ok("1 Kubernetes objects skipped"),
    );
    cluster.check(
        format!("restore --prefix / --at {point} --overwrite-objects --controllers-stopped"),
        Ok("16 reverted"),
    );
    for (key, old, ..) in &cases {
        assert_eq!(cluster.values(key).await, [&old[..]], "{key}");
    }
}

#[tokio::test]
async fn dependents_are_restored_only_if_they_would_stay() {
    let cases = [
        ("replicasets/a/child", object("child", &["replaced"]), "former owner Owner replaced"),
        ("configmaps/a/grandchild", object("grandchild", &["child"]), "former owner Owner child"),
        ("configmaps/a/late", object("late", &["leaving"]), "former owner Owner leaving"),
        ("configmaps/a/doomed", terminating("doomed"), "already being deleted"),
        ("pods/a/superseded", object("superseded", &["kept"]), "owner Owner kept still exists"),
        ("configmaps/a/shared", object("shared", &["replaced", "kept"]), ""),
    ];
    let (cluster, mut point) = (Cluster::new(1, "").await, 0);
    for name in ["replaced", "leaving", "kept"] {
        cluster.put(format!("/registry/deployments/a/{name}"), object(name, &[])).await;
    }
    for (key, value, _) in &cases {
        point = cluster.put(format!("/registry/{key}"), value).await;
    }
    for (key, ..) in &cases {
        cluster.delete(format!("/registry/{key}")).await;
    }
    cluster.put("/registry/deployments/a/replaced", object("successor", &[])).await;
    cluster.put("/registry/deployments/a/leaving", terminating("leaving")).await;
    let (succeeded, text) =
        cluster.run(format!("restore --prefix /registry/ --at {point} --controllers-stopped"));
    assert!(succeeded, "{text}");
    for (key, _, reason) in cases {
        assert!(line_of(&text, key).contains(reason), "{key}: {text}");
        assert_eq!(
            cluster.values(&format!("/registry/{key}")).await.len(),
            usize::from(reason.is_empty()),
            "{key}"
        );
    }
}

#[tokio::test]
async fn new_objects_that_need_cleanup_are_not_deleted() {
    let cluster = Cluster::new(1, "").await;
    for (key, value) in [
        ("persistentvolumeclaims/a/data", built_in("u", &field(14, b"kubernetes.io/pvc-protection"))),
        ("pods/a/running", typed("v1", "Pod", &field(2, &field(10, b"node")))),
        ("namespaces/a", typed("v1", "Namespace", b"")),
        ("secrets/a/sealed", b"k8s:enc:aescbc:v1:k:a".into()),
        ("configmaps/a/plain", built_in("u", b"")),
    ] {
        cluster.put(format!("/registry/{key}"), value).await;
    }
    let restore = "restore --prefix /registry/ --at 1 --delete-new";
    assert_eq!(cluster.listed(restore), ["/registry/configmaps/a/plain"]);
    assert_eq!(cluster.listed(&format!("{restore} --overwrite-objects")).len(), 4);
}

#[tokio::test]
async fn an_encryption_key_that_no_live_object_uses_is_rejected() {
    let kms = |key_id: &[u8]| [&b"k8s:enc:kms:v2:vault:"[..], &field(1, b"a:b"), &field(2, key_id)].concat();
    let aes = |name: &str| format!("k8s:enc:aescbc:v1:{name}:cipher:text").into_bytes();
    let cluster = Cluster::new(1, "").await;
    // Keys are configured by resource, so this one proves nothing.
    cluster.put("/registry/configmaps/other/c", aes("spring")).await;
    for (old, live, objection) in [
        (aes("spring"), aes("autumn"), Some("uses the encryption key aescbc:v1:spring;")),
        (aes("spring"), aes("spring"), None),
        (kms(b"1"), kms(b"2"), Some("kms:v2:vault (key ID 1)")),
        (kms(b"2"), kms(b"2"), None),
        (built_in("u", b""), aes("autumn"), Some("are not encrypted")),
    ] {
        let point = cluster.put("/registry/secrets/shop/s", old).await;
        cluster.delete("/registry/secrets/").await;
        cluster.put("/registry/secrets/other/s", live).await;
        let mut restore =
            format!("restore --prefix /registry/secrets/shop/ --at {point} --controllers-stopped");
        if let Some(objection) = objection {
            cluster.check(format!("{restore} --dry-run"), Ok(objection));
            cluster.check(&restore, Err(objection));
            assert!(cluster.values("/registry/secrets/shop/").await.is_empty());
            restore += " --allow-unused-encryption-keys";
        }
        cluster.check(restore, Ok("1 recreated"));
    }

    // With no live Secret at all, only the cluster's own history is recent enough.
    let point = cluster.put("/registry/secrets/shop/s", aes("spring")).await;
    cluster.check("backup --to backups", Ok(""));
    cluster.delete("/registry/secrets/").await;
    let restore = format!("restore --prefix /registry/secrets/shop/ --at {point} --controllers-stopped");
    cluster.check(format!("{restore} --from backups"), Err("aescbc:v1:spring"));
    cluster.check(restore, Ok("aescbc:v1:spring"));
}
