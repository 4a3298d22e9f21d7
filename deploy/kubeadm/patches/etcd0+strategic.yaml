# Runs Keelson's image in kubeadm's etcd pod. See "Use kubeadm" in docs/operate/kubernetes.md.
spec:
  containers:
  - name: etcd
    # Set your registry. Keep a tag of the form X.Y.Z: `kubeadm upgrade` parses it as etcd's version.
    image: registry.example.com/keelson:0.3.0
    securityContext:
      # The image's user is 10001, but kubeadm's keys and data directory are accessible only to root.
      runAsUser: 0
      runAsGroup: 0
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    startupProbe:
      # An hour: the import of etcd's data, or a new member's copy of the store, starts over if it is interrupted.
      failureThreshold: 360
