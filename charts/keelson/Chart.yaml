apiVersion: v2
name: keelson
description: An etcd-compatible metadata store
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
