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
        description: How the nodes of a pool are renewed.
        properties:
          spec:
            description: |-
              How the nodes of a pool are renewed: how old they may get, how many may be away at once, and when.

              A node that two policies select is drained by neither.
            properties:
              budget:
                default:
                  allowedFailedDrains: 3
                  maxPerZone: 1
                  maxUnavailable: 1
                  minReady: 0
                  overBudget: 1
                description: How many nodes may be away at once.
                properties:
                  allowedFailedDrains:
                    default: 3
                    description: Failed drains at which nothing new begins. Delete them to go on.
                    minimum: 0.0
                    type: integer
                  maxPerZone:
                    default: 1
                    description: In each zone.
                    minimum: 0.0
                    type: integer
                  maxUnavailable:
                    default: 1
                    description: "In the pool: a number, or a share of it like `10%`, which is rounded down but at least 1."
                    minimum: 0.0
                    nullable: false
                    pattern: ^[0-9]+%$
                    x-kubernetes-int-or-string: true
                  minReady:
                    default: 0
                    description: Nodes of the pool that stay ready.
                    minimum: 0.0
                    type: integer
                  overBudget:
                    default: 1
                    description: Nodes beyond these numbers and the cluster's limit that may go when `lifetime` is running out. An imminent interruption ignores all budgets.
                    minimum: 0.0
                    type: integer
                type: object
              deadline:
                default:
                  after: 2h
                  late: Undo
                  maxUndos: 3
                  undoBackoff: 1h
                description: How long a drain may take.
                properties:
                  after:
                    default: 2h
                    description: From its begin. A machine that its provider takes away is drained so much earlier.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  late:
                    default: Undo
                    description: What becomes of a node that is not empty then.
                    enum:
                    - Undo
                    - Force
                    type: string
                  maxUndos:
                    default: 3
                    description: Times that it is undone before it has failed.
                    minimum: 1.0
                    type: integer
                  undoBackoff:
                    default: 1h
                    description: Pause before an undone drain begins again.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                type: object
              drain:
                default:
                  detach: 5m
                  emptyDir: Evict
                  lastNamespaces:
                  - kube-system
                  loadBalancerDelay: 10s
                  optOut: Respect
                  tryBlocked: 10m
                  unmanaged: Block
                description: What becomes of pods that an eviction would harm.
                properties:
                  detach:
                    default: 5m
                    description: How long to wait until the volumes of an empty node are detached.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  emptyDir:
                    default: Evict
                    description: Pods with an emptyDir, whose content is lost.
                    enum:
                    - Evict
                    - Block
                    type: string
                  lastNamespaces:
                    default:
                    - kube-system
                    description: "Their pods go once all others are gone: the cluster's own services, which others need to end well."
                    items:
                      type: string
                    type: array
                  loadBalancerDelay:
                    default: 10s
                    description: Time between excluding an empty node from external load balancers and terminating its machine.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  optOut:
                    default: Respect
                    description: |-
                      Pods and nodes whose annotations ask not to be disrupted: `ops.keelson.dev/do-not-disrupt`, `karpenter.sh/do-not-disrupt`,
                      and the cluster autoscaler's `safe-to-evict: "false"` and `scale-down-disabled`.
                    enum:
                    - Respect
                    - Ignore
                    type: string
                  tryBlocked:
                    default: 10m
                    description: |-
                      How long to keep trying, after the last pod left, when a PodDisruptionBudget allows no eviction at all. Some operators
                      relax theirs once the node is cordoned or an eviction is requested. Then the drain is undone. `0s` never starts such a drain.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  unmanaged:
                    default: Block
                    description: Pods that nobody makes again, since no controller owns them.
                    enum:
                    - Evict
                    - Block
                    type: string
                type: object
              expireAfter:
                description: Age at which a node is due. Without it nodes grow as old as they like.
                nullable: true
                pattern: ^([0-9]+[dhms])+$
                type: string
              jitterPercent:
                default: 20
                description: |-
                  By how many of a hundred a node may be due earlier than `expireAfter`, so that those born together don't go together.
                  Each node has its own share, and keeps it.
                maximum: 100.0
                minimum: 0.0
                type: integer
              lifetime:
                description: "For machines that their provider takes away at a certain age: preemptible ones."
                nullable: true
                properties:
                  max:
                    description: Age at which the provider takes it.
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                  startAfter:
                    default: 0s
                    description: "Age from which on it may be drained: its time is drawn between this and the last moment."
                    pattern: ^([0-9]+[dhms])+$
                    type: string
                required:
                - max
                type: object
              nodes:
                default: {}
                description: |-
                  Its pool, by the labels of nodes. Without it: all nodes but those of the control plane, which are in no pool that does not ask
                  for `node-role.kubernetes.io/control-plane`.
                properties:
                  matchExpressions:
                    description: Further conditions.
                    items:
                      description: What one label must be like.
                      properties:
                        key:
                          description: The label.
                          type: string
                        operator:
                          description: How it relates to `values`.
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          description: For In and NotIn.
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
                    description: These labels with these values.
                    type: object
                type: object
              pause:
                default: false
                description: Begins nothing new, except where a machine is taken away anyway.
                type: boolean
              precedence:
                default:
                - Deadline
                - Age
                description: Who goes first of those that are due; what comes first in the list decides first.
                items:
                  description: What decides who goes first.
                  enum:
                  - Deadline
                  - Age
                  - FewestPods
                  - Zone
                  type: string
                type: array
              provider:
                description: Who turns empty machines off, as the operator's configuration names it. Without it they wait for hands.
                nullable: true
                type: string
              settle:
                default: 10m
                description: How long another node may take to come up in place of one that is gone. Longer is a failure if pods find no room.
                pattern: ^([0-9]+[dhms])+$
                type: string
              windows:
                description: "When drains may begin. Without any: always."
                items:
                  description: A time that comes again and again, in which drains may begin.
                  properties:
                    duration:
                      description: How long it stays open.
                      pattern: ^([0-9]+[dhms])+$
                      type: string
                    maxUnavailable:
                      description: Holds in place of the budget's while this window is open.
                      minimum: 0.0
                      nullable: false
                      pattern: ^[0-9]+%$
                      x-kubernetes-int-or-string: true
                    schedule:
                      description: "When it opens, as five fields of cron: `0 22 * * 1-5` is ten in the evening on weekdays."
                      type: string
                    timeZone:
                      default: UTC
                      description: Whose clock is meant, like `Europe/Berlin`.
                      type: string
                  required:
                  - duration
                  - schedule
                  type: object
                type: array
            type: object
          status:
            description: How a pool stands.
            nullable: true
            properties:
              blocked:
                default: 0
                description: Those that are to go, and whose pods never would.
                minimum: 0.0
                type: integer
              conditions:
                description: |-
                  `Clear` unless another policy selects nodes of it, `OnTime` unless machines are taken away before their turn comes,
                  `Degraded` while nothing new begins because something fails, `Waiting` with what holds up its nodes.
                items:
                  description: A condition, as everywhere in Kubernetes.
                  properties:
                    lastTransitionTime:
                      description: When `status` changed last.
                      format: date-time
                      type: string
                    message:
                      default: ""
                      description: In a sentence.
                      type: string
                    reason:
                      description: In one word.
                      type: string
                    status:
                      description: "`True` or `False`."
                      type: string
                    type:
                      description: Which.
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
                description: Those that go.
                minimum: 0.0
                type: integer
              due:
                default: 0
                description: Those that are to go, and wait for their turn.
                minimum: 0.0
                type: integer
              failed:
                default: 0
                description: Drains that failed. More than `allowedFailedDrains` stop the pool until they are deleted.
                minimum: 0.0
                type: integer
              nodes:
                default: 0
                description: Nodes of the pool.
                minimum: 0.0
                type: integer
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this is about.
                format: int64
                type: integer
              unavailable:
                default: 0
                description: Those that cannot take pods.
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
