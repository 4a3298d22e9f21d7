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
        description: Empties one node.
        properties:
          spec:
            description: One machine, emptied within the budgets of its policy.
            properties:
              causes:
                description: Why. More may be added while it runs.
                items:
                  description: One reason for a drain.
                  properties:
                    by:
                      description: "Who asks: the policy, the migration, a person, a program."
                      maxLength: 253
                      nullable: true
                      type: string
                    goneAt:
                      description: |-
                        The machine is taken away then, empty or not. Evictions are paced to end before that; pods that cannot be evicted are
                        deleted only if the chart's `force.enabled` is set.
                      format: date-time
                      type: string
                    kind:
                      description: What kind of reason. It decides what may wait for what.
                      enum:
                      - Manual
                      - Migration
                      - Age
                      - Deadline
                      - Interruption
                      - ScaleDown
                      type: string
                    reason:
                      description: For people.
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
                description: How long it may take, in place of what the policy says.
                nullable: true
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
              keepMachine:
                default: false
                description: "The empty machine is not turned off, whatever provider its policy names: it waits for hands."
                type: boolean
              node:
                description: The node's name.
                maxLength: 253
                type: string
              uid:
                description: "Its UID, so that no other machine is meant that gets the name later. Without it: the one that is there."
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
            description: What is known of a drain that the cluster does not show.
            nullable: true
            properties:
              begunAt:
                description: When its turn came for the first time.
                format: date-time
                type: string
              conditions:
                description: "`Drained` once its pods are gone, `Blocked` while pods hold it, `Waiting` with what it waits for, `Complete` at the end."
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
              held:
                description: "Pods that do not go now, or that were left on the node, and why: the first few."
                items:
                  description: A pod that does not go now.
                  properties:
                    pod:
                      description: As `namespace/name`.
                      type: string
                    reason:
                      description: In a sentence.
                      type: string
                    why:
                      description: "In a word: `waiting`, `stuck`, `never`, `misconfigured`, `opt-out`, `unmanaged`, `emptyDir`, `stays`."
                      type: string
                  required:
                  - pod
                  - reason
                  - why
                  type: object
                type: array
              machine:
                description: The machine that was found.
                nullable: true
                properties:
                  boot:
                    description: Its boot ID.
                    type: string
                  providerId:
                    description: Its name at the provider.
                    nullable: true
                    type: string
                  uid:
                    description: The UID of its node.
                    type: string
                  zone:
                    description: Its zone.
                    nullable: true
                    type: string
                required:
                - boot
                - uid
                type: object
              message:
                description: What it waits for, or what became of it.
                nullable: true
                type: string
              movedAt:
                description: When their number changed last.
                format: date-time
                type: string
              phase:
                default: Pending
                description: How far it is.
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
                description: Pods that are still to go.
                minimum: 0.0
                type: integer
              policy:
                description: The policy whose budget it uses.
                nullable: true
                type: string
              provider:
                description: "Who turns the machine off, once that has begun: it is finished even if the policy is gone."
                nullable: true
                type: string
              replacedBy:
                description: The node that took its place.
                nullable: true
                type: string
              since:
                description: Since when.
                format: date-time
                type: string
              undone:
                default: 0
                description: How often it was undone.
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
