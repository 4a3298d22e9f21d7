apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodedrains.ops.keelson.dev
spec:
  group: ops.keelson.dev
  names:
    kind: NodeDrain
    plural: nodedrains
    singular: nodedrain
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.node
      name: Node
      type: string
    - jsonPath: .spec.causes[*].kind
      name: Cause
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.podsLeft
      name: Pods
      type: integer
    - jsonPath: .status.message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: NodeDrain is a request to cordon one node and evict its pods.
        properties:
          spec:
            description: Specifies the drain of one node, within the budgets of its policy.
            properties:
              causes:
                description: Reasons for the drain. Causes can be added but not removed.
                items:
                  description: A reason for a drain.
                  properties:
                    by:
                      description: Name of the policy, migration, taint, user or controller that requested the drain.
                      maxLength: 253
                      nullable: true
                      type: string
                    goneAt:
                      description: |-
                        Time at which the machine terminates, drained or not. Evictions are paced to finish before it. Pods that cannot be
                        evicted are deleted only if the chart's `force.enabled` is set.
                      format: date-time
                      type: string
                    kind:
                      description: Type of the cause, which determines whether windows and budgets apply.
                      enum:
                      - Manual
                      - Migration
                      - Age
                      - Deadline
                      - Interruption
                      - ScaleDown
                      type: string
                    reason:
                      description: Human-readable description of the cause.
                      maxLength: 1024
                      nullable: true
                      type: string
                  required:
                  - kind
                  type: object
                maxItems: 16
                minItems: 1
                type: array
              deadline:
                description: Overrides the policy's `deadline`.
                nullable: true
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
              keepMachine:
                default: false
                description: If true, the provider does not terminate the machine. The node stays cordoned until its machine is restarted or removed.
                type: boolean
              node:
                description: Name of the node to drain. Immutable.
                maxLength: 253
                type: string
              uid:
                description: |-
                  UID of the node, so that a later node with the same name is not drained. Defaults to the node that has the name when the
                  drain starts.
                maxLength: 128
                nullable: true
                type: string
            required:
            - causes
            - node
            type: object
            x-kubernetes-validations:
            - message: a drain keeps its node and its causes; more causes may be added
              rule: self.node == oldSelf.node && oldSelf.causes.all(old, self.causes.exists(new, new.kind == old.kind))
          status:
            description: Most recently observed status of the drain.
            nullable: true
            properties:
              begunAt:
                description: Time at which the drain was first admitted.
                format: date-time
                type: string
              conditions:
                description: |-
                  Current conditions. `Drained`: no pods remain to be evicted. `Blocked`: a pod cannot be evicted. `Waiting`: the drain is
                  delayed for the given reason. `Complete`: the phase is Done.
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
              held:
                description: Up to ten pods that cannot be evicted now or were left on the node.
                items:
                  description: A pod that cannot be evicted now.
                  properties:
                    pod:
                      description: The pod, as `namespace/name`.
                      type: string
                    reason:
                      description: Human-readable explanation.
                      type: string
                    why:
                      description: One of `waiting`, `stuck`, `never`, `misconfigured`, `opt-out`, `unmanaged`, `emptyDir` and `stays`.
                      type: string
                  required:
                  - pod
                  - reason
                  - why
                  type: object
                type: array
              machine:
                description: Identity of the machine when the drain was admitted.
                nullable: true
                properties:
                  boot:
                    description: Boot ID reported by the node.
                    type: string
                  providerId:
                    description: The Node's `spec.providerID`.
                    nullable: true
                    type: string
                  uid:
                    description: UID of the Node.
                    type: string
                  zone:
                    description: Value of the node's `topology.kubernetes.io/zone` label.
                    nullable: true
                    type: string
                required:
                - boot
                - uid
                type: object
              message:
                description: Human-readable details of the current phase.
                nullable: true
                type: string
              movedAt:
                description: Last time `podsLeft` changed.
                format: date-time
                type: string
              phase:
                default: Pending
                description: Current phase of the drain.
                enum:
                - Pending
                - Admitted
                - Draining
                - Detaching
                - Drained
                - Terminating
                - Removing
                - Settling
                - Renewed
                - Undoing
                - Undone
                - Done
                - Failed
                type: string
              podsLeft:
                default: 0
                description: Number of pods that have yet to leave the node.
                minimum: 0.0
                type: integer
              policy:
                description: Name of the NodePolicy whose budget the drain counts against.
                nullable: true
                type: string
              provider:
                description: Name of the provider that terminates the machine. Recorded so that termination completes even if the policy is deleted.
                nullable: true
                type: string
              replacedBy:
                description: Name of the replacement node.
                nullable: true
                type: string
              since:
                description: Time at which the drain entered the current phase.
                format: date-time
                type: string
              undone:
                default: 0
                description: Number of times the drain was rolled back.
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: NodeDrain
        type: object
    served: true
    storage: true
    subresources:
      status: {}
