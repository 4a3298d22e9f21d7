apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodepolicies.ops.keelson.dev
spec:
  group: ops.keelson.dev
  names:
    kind: NodePolicy
    plural: nodepolicies
    singular: nodepolicy
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.expireAfter
      name: Expire-After
      type: string
    - jsonPath: .spec.budget.maxUnavailable
      name: Max-Unavailable
      type: string
    - jsonPath: .status.nodes
      name: Nodes
      type: integer
    - jsonPath: .status.due
      name: Due
      type: integer
    - jsonPath: .status.draining
      name: Draining
      type: integer
    - jsonPath: .status.blocked
      name: Blocked
      type: integer
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: NodePolicy defines when and how the nodes of a pool are drained and replaced.
        properties:
          spec:
            description: |-
              Specifies when the nodes of a pool are replaced, and how many may be unavailable. A node that matches more than one
              policy is drained by none of them.
            properties:
              budget:
                default:
                  allowedFailedDrains: 3
                  maxPerZone: 1
                  maxUnavailable: 1
                  minReady: 0
                  overBudget: 1
                description: Limits on the number of unavailable nodes in the pool.
                properties:
                  allowedFailedDrains:
                    default: 3
                    description: Maximum number of failed NodeDrains. Above it, no drains start for age or migrations until the failed ones are deleted.
                    minimum: 0.0
                    type: integer
                  maxPerZone:
                    default: 1
                    description: Maximum number of the pool's nodes that can be unavailable in one zone.
                    minimum: 0.0
                    type: integer
                  maxUnavailable:
                    default: 1
                    description: |-
                      Maximum number of unavailable nodes in the pool: an absolute number or a percentage. A nonzero percentage is rounded
                      down, to a minimum of 1.
                    minimum: 0.0
                    nullable: false
                    pattern: ^[0-9]+%$
                    x-kubernetes-int-or-string: true
                  minReady:
                    default: 0
                    description: Minimum number of nodes in the pool that must remain available.
                    minimum: 0.0
                    type: integer
                  overBudget:
                    default: 1
                    description: |-
                      Number of nodes by which these limits and the cluster's may be exceeded when `lifetime` is about to expire. An imminent
                      interruption ignores all budgets.
                    minimum: 0.0
                    type: integer
                type: object
              deadline:
                default:
                  after: 2h
                  late: Undo
                  maxUndos: 3
                  undoBackoff: 1h
                description: Timeout of a drain, and the action to take when it expires.
                properties:
                  after:
                    default: 2h
                    description: |-
                      Maximum duration of a drain attempt. The drain of a preemptible machine starts at least this long before `lifetime.max`,
                      if `lifetime.startAfter` allows.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  late:
                    default: Undo
                    description: |-
                      Action if pods remain at the deadline. `Undo` uncordons the node. `Force` deletes the pods, bypassing
                      PodDisruptionBudgets, and requires the chart's `force.enabled`.
                    enum:
                    - Undo
                    - Force
                    type: string
                  maxUndos:
                    default: 3
                    description: Number of rollbacks after which the drain is marked as failed.
                    minimum: 1.0
                    type: integer
                  undoBackoff:
                    default: 1h
                    description: Time to wait before retrying a drain that was rolled back.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                type: object
              drain:
                default:
                  detach: 5m
                  emptyDir: Block
                  lastNamespaces:
                  - kube-system
                  loadBalancerDelay: 10s
                  localVolumes: Block
                  optOut: Respect
                  tryBlocked: 10m
                  unmanaged: Block
                description: Options for evicting pods.
                properties:
                  detach:
                    default: 5m
                    description: Maximum time to wait for volumes to detach from a drained node.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  emptyDir:
                    default: Block
                    description: |-
                      Whether pods with emptyDir or generic ephemeral volumes are evicted, which deletes that data, or block the drain. An
                      interruption or an expiring `lifetime` always evicts them.
                    enum:
                    - Evict
                    - Block
                    type: string
                  lastNamespaces:
                    default:
                    - kube-system
                    description: Namespaces whose pods are evicted after all other pods have terminated.
                    items:
                      type: string
                    type: array
                  loadBalancerDelay:
                    default: 10s
                    description: Time between excluding an empty node from external load balancers and terminating its machine.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  localVolumes:
                    default: Block
                    description: |-
                      Whether a node with data in a local PersistentVolume is drained, which loses the data if the machine is terminated, or
                      is blocked. An interruption or an expiring `lifetime` always drains it.
                    enum:
                    - Evict
                    - Block
                    type: string
                  optOut:
                    default: Respect
                    description: |-
                      Whether to respect these annotations on pods and nodes: `ops.keelson.dev/do-not-disrupt`, `karpenter.sh/do-not-disrupt`,
                      and the cluster autoscaler's `safe-to-evict: "false"` and `scale-down-disabled`.
                    enum:
                    - Respect
                    - Ignore
                    type: string
                  tryBlocked:
                    default: 10m
                    description: |-
                      Time to retry evictions, since a pod last left the node, when a PodDisruptionBudget allows no disruptions at all. Some
                      operators relax theirs once the node is cordoned. After this time the drain is rolled back. With `0s` such a drain does
                      not start.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  unmanaged:
                    default: Block
                    description: Whether pods that are not managed by a controller are evicted or block the drain. Such pods are not recreated.
                    enum:
                    - Evict
                    - Block
                    type: string
                type: object
              expireAfter:
                description: Maximum age of a node before it is due for replacement. If unset, nodes do not expire.
                nullable: true
                pattern: ^([0-9]+[dhms])+$
                type: string
              jitterPercent:
                default: 20
                description: |-
                  Maximum percentage of `expireAfter` by which a node expires early, so that nodes created together do not expire
                  together. Each node's offset is derived from its UID.
                maximum: 100.0
                minimum: 0.0
                type: integer
              lifetime:
                description: Lifetime of preemptible machines, which the cloud provider terminates at a fixed age.
                nullable: true
                properties:
                  max:
                    description: Age at which the cloud provider terminates the machine.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  startAfter:
                    default: 0s
                    description: |-
                      Minimum age at which a node is drained for its lifetime. Drains are spread between this age and `max` minus
                      `deadline.after`, or halfway to `max` if the deadline does not fit. A value equal to `max` means as late as the deadline
                      allows.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                required:
                - max
                type: object
              nodes:
                default: {}
                description: |-
                  Label selector for the nodes of the pool. An empty selector matches all nodes. Control plane nodes match only if the
                  selector names the label `node-role.kubernetes.io/control-plane`.
                properties:
                  matchExpressions:
                    description: Label selector requirements, all of which must be met.
                    items:
                      description: A label selector requirement.
                      properties:
                        key:
                          description: Label key to match.
                          type: string
                        operator:
                          description: Relationship of the label to `values`.
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          description: Label values for the operators In and NotIn.
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: Labels that must be present with exactly these values.
                    type: object
                type: object
              pause:
                default: false
                description: |-
                  If true, no drains start for age or migrations. Running drains, requested drains, interruptions and expiring lifetimes
                  are not affected.
                type: boolean
              precedence:
                default:
                - Deadline
                - Age
                description: Sort keys for the order in which due nodes are drained, the most significant first.
                items:
                  description: Sort key for due nodes.
                  enum:
                  - Deadline
                  - Age
                  - FewestPods
                  - Zone
                  type: string
                type: array
              provider:
                description: |-
                  Name of the provider, in the operator's configuration, that terminates drained machines. If unset, a drained node stays
                  cordoned until its machine is restarted or removed.
                nullable: true
                type: string
              settle:
                default: 10m
                description: |-
                  Time to wait for a replacement node to become ready before it is reported as missing. A node removed for its age or by a
                  migration counts as unavailable until it is replaced, or only for this long if the policy has the annotation
                  `ops.keelson.dev/autoscaled: "true"`.
                pattern: ^([0-9]+[dhms])+$
                type: string
              windows:
                description: Maintenance windows in which drains may start. If empty, drains may start at any time.
                items:
                  description: A recurring maintenance window.
                  properties:
                    duration:
                      description: Length of the window, in elapsed time.
                      pattern: ^([0-9]+[dhms])+$
                      type: string
                    maxUnavailable:
                      description: |-
                        Overrides `budget.maxUnavailable` while the window is open; 0 freezes the pool. If several windows are open, the lowest
                        limit applies.
                      minimum: 0.0
                      nullable: false
                      pattern: ^[0-9]+%$
                      x-kubernetes-int-or-string: true
                    schedule:
                      description: Start of the window in five-field cron format, such as `0 22 * * MON-FRI`.
                      type: string
                    timeZone:
                      default: UTC
                      description: IANA time zone name for the schedule, such as `Europe/Berlin`.
                      type: string
                  required:
                  - duration
                  - schedule
                  type: object
                type: array
            type: object
          status:
            description: Most recently observed status of the pool.
            nullable: true
            properties:
              blocked:
                default: 0
                description: Number of nodes that are due but cannot be drained without intervention.
                minimum: 0.0
                type: integer
              conditions:
                description: |-
                  Current conditions. `Valid`: the windows and the lifetime are usable as specified. `Clear`: no other policy selects the
                  pool's nodes. `OnTime`: all nodes can be drained within their lifetime. `Degraded`: a failure halts the pool, or a
                  replacement node is missing. `Waiting`: a drain is delayed.
                items:
                  description: One aspect of a resource's current state.
                  properties:
                    lastTransitionTime:
                      description: Last time the status changed.
                      format: date-time
                      type: string
                    message:
                      default: ""
                      description: Human-readable details.
                      type: string
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: "Status of the condition: `True` or `False`."
                      type: string
                    type:
                      description: Type of the condition.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
              draining:
                default: 0
                description: Number of drains in progress, including those that wait for a replacement node.
                minimum: 0.0
                type: integer
              due:
                default: 0
                description: Number of nodes that are queued for a drain.
                minimum: 0.0
                type: integer
              failed:
                default: 0
                description: Number of failed NodeDrains. See `spec.budget.allowedFailedDrains`.
                minimum: 0.0
                type: integer
              nodes:
                default: 0
                description: Number of nodes in the pool.
                minimum: 0.0
                type: integer
              observedGeneration:
                default: 0
                description: The `metadata.generation` most recently observed by the operator.
                format: int64
                type: integer
              unavailable:
                default: 0
                description: Number of nodes that are not ready, cordoned, or tainted for removal.
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: NodePolicy
        type: object
    served: true
    storage: true
    subresources:
      status: {}
