# The API server records the operator's requests, with the bodies of those that change nodes and pods.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived, ResponseStarted]
omitManagedFields: true
rules:
- level: RequestResponse
  users: ["system:serviceaccount:ops:keelson-operator"]
  verbs: [create, update, patch, delete]
  resources: [{group: "", resources: [nodes, pods, pods/eviction]}]
- level: Metadata
  users: ["system:serviceaccount:ops:keelson-operator"]
- level: None
