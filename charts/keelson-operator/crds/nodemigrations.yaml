apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodemigrations.ops.keelson.dev
spec:
  group: ops.keelson.dev
  names:
    kind: NodeMigration
    plural: nodemigrations
    singular: nodemigration
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.policy
      name: Policy
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.nodes
      name: Nodes
      type: integer
    - jsonPath: .status.asDesired
      name: As-Desired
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
        description: NodeMigration is a one-time replacement of the nodes that do not meet its requirements.
        properties:
          spec:
            description: Specifies the desired state of nodes. Nodes that do not match are replaced, within the budgets of their policies.
            properties:
              desired:
                description: Requirements that a node must meet to be kept.
                items:
                  description: "A requirement on a node: a trait, an operator and values."
                  properties:
                    operator:
                      description: Relationship of the trait to `values`.
                      enum:
                      - Eq
                      - Ne
                      - Lt
                      - Le
                      - Gt
                      - Ge
                      - In
                      - NotIn
                      - Exists
                      - DoesNotExist
                      type: string
                    trait:
                      description: |-
                        Node property to compare: `kernel`, `osImage`, `osRelease` (the version in osImage), `kubeletVersion`, `runtimeVersion`,
                        `arch`, `instanceType`, `zone`, `age` (at the migration's creation), `label:KEY`, `annotation:KEY` or `condition:TYPE`.
                      maxLength: 320
                      pattern: ^(kernel|osImage|osRelease|kubeletVersion|runtimeVersion|arch|instanceType|zone|age|(label|annotation|condition):.+)$
                      type: string
                    values:
                      description: |-
                        Values to compare with: one or more for In and NotIn, none for Exists and DoesNotExist, otherwise one. Versions are
                        compared by component, ignoring a leading `v`: `6.8.0-48` is less than `6.8.0-101`. Equality of other traits is exact.
                      items:
                        maxLength: 253
                        type: string
                      maxItems: 100
                      type: array
                  required:
                  - operator
                  - trait
                  type: object
                  x-kubernetes-validations:
                  - message: In and NotIn take values, Exists and DoesNotExist none, the others one
                    rule: "self.operator in ['Exists', 'DoesNotExist'] ? !has(self.values) || size(self.values) == 0 : has(self.values) && (self.operator in ['In', 'NotIn'] ? size(self.values) > 0 : size(self.values) == 1)"
                  - message: "this trait has no order: use Eq, Ne, In or NotIn"
                    rule: "!(self.trait in ['osImage', 'arch', 'instanceType', 'zone'] || self.trait.startsWith('condition:')) || self.operator in ['Eq', 'Ne', 'In', 'NotIn']"
                  - message: an age is compared with Lt, Le, Gt or Ge
                    rule: self.trait != 'age' || self.operator in ['Lt', 'Le', 'Gt', 'Ge']
                  - message: only labels and annotations can be missing
                    rule: "!(self.operator in ['Exists', 'DoesNotExist']) || self.trait.startsWith('label:') || self.trait.startsWith('annotation:')"
                maxItems: 50
                minItems: 1
                type: array
              match:
                default: All
                description: Whether a node must meet all requirements or at least one.
                enum:
                - All
                - Any
                type: string
              maxUnavailable:
                description: |-
                  Maximum number of concurrent drains: an absolute number, or a percentage of the nodes that `policy` and `nodes` select.
                  A nonzero percentage is rounded down, to a minimum of 1. The policies' budgets also apply.
                minimum: 0.0
                nullable: false
                pattern: ^[0-9]+%$
                x-kubernetes-int-or-string: true
              nodes:
                default: {}
                description: |-
                  Label selector for the nodes to migrate. Control plane nodes match only if this selector or their policy's names the
                  label `node-role.kubernetes.io/control-plane`.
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
                description: If true, no new drains start. Running drains continue.
                type: boolean
              policy:
                description: Name of a NodePolicy. If set, only nodes of its pool are selected.
                nullable: true
                type: string
              undo:
                default: false
                description: If true, no new drains start, and running drains are rolled back unless their machines are already terminating.
                type: boolean
            required:
            - desired
            type: object
          status:
            description: Most recently observed status of the migration.
            nullable: true
            properties:
              asDesired:
                default: 0
                description: Number of nodes that meet the requirements.
                minimum: 0.0
                type: integer
              blocked:
                default: 0
                description: Number of nodes that cannot be drained without intervention.
                minimum: 0.0
                type: integer
              conditions:
                description: |-
                  Current conditions. `Progressing`: the migration is running; the message names any delay. `Blocked`: a node cannot be
                  drained. `Stalled`: three consecutive replacement nodes did not meet the requirements.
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
                description: Number of nodes that do not meet the requirements and wait for a drain.
                minimum: 0.0
                type: integer
              eta:
                description: Estimated completion time, based on the median duration of earlier drains.
                format: date-time
                type: string
              nodes:
                default: 0
                description: Number of selected nodes.
                minimum: 0.0
                type: integer
              observedGeneration:
                default: 0
                description: The `metadata.generation` most recently observed by the operator.
                format: int64
                type: integer
              phase:
                default: Pending
                description: Current phase of the migration.
                enum:
                - Pending
                - Running
                - Paused
                - Completed
                type: string
              unknown:
                default: 0
                description: Number of nodes for which a requirement cannot be evaluated.
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: NodeMigration
        type: object
    served: true
    storage: true
    subresources:
      status: {}
