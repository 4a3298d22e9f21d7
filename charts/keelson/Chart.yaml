apiVersion: v2
name: keelson
description: An etcd-compatible metadata store
type: application
version: 0.1.7
appVersion: 0.1.7
kubeVersion: ">=1.30.0-0"
