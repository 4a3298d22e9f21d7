apiVersion: v2
name: keelson-operator
description: Drains and recycles the nodes of a Kubernetes cluster, by policies
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
