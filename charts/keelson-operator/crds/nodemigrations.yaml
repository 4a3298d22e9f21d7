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
        description: Replaces the nodes that are not as desired.
        properties:
          spec:
            description: Nodes that are not as desired are replaced, within the budgets of their policies.
            properties:
              desired:
                description: What a node shall be like.
                items:
                  description: One thing that a node shall be.
                  properties:
                    operator:
                      description: How it shall relate to `values`.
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
                        What is looked at: `kernel`, `osImage`, `osRelease` (the version in osImage), `kubeletVersion`, `runtimeVersion`,
                        `arch`, `instanceType`, `zone`, `age` (when the migration was made), `label:KEY`, `annotation:KEY`, `condition:TYPE`.
                      maxLength: 320
                      pattern: ^(kernel|osImage|osRelease|kubeletVersion|runtimeVersion|arch|instanceType|zone|age|(label|annotation|condition):.+)$
                      type: string
                    values:
                      description: "Versions compare number by number: `6.8.0-48` is below `6.8.0-101`."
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
                description: Whether a node must be all of it or any of it.
                enum:
                - All
                - Any
                type: string
              maxUnavailable:
                description: How many nodes it may drain at once, where that is less than the budgets allow.
                minimum: 0.0
                nullable: false
                pattern: ^[0-9]+%$
                x-kubernetes-int-or-string: true
              nodes:
                default: {}
                description: Only these nodes. Those of the control plane are meant if this or their policy asks for their label.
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
                description: Begins nothing new.
                type: boolean
              policy:
                description: Only nodes of this policy.
                nullable: true
                type: string
              undo:
                default: false
                description: Also undoes what runs, as long as the machine has not been turned off.
                type: boolean
            required:
            - desired
            type: object
          status:
            description: How far a migration is.
            nullable: true
            properties:
              asDesired:
                default: 0
                description: Those that are as they shall be.
                minimum: 0.0
                type: integer
              blocked:
                default: 0
                description: Those whose pods never would.
                minimum: 0.0
                type: integer
              conditions:
                description: |-
                  `Progressing`, with what it waits for; `Blocked`, with a pod that never goes; `Stalled` once three replacement nodes in a row
                  were not as desired either.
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
                description: Those that are not, and wait for their turn.
                minimum: 0.0
                type: integer
              eta:
                description: When it is over, if nodes go on taking as long as those before.
                format: date-time
                type: string
              nodes:
                default: 0
                description: Nodes that it looks at.
                minimum: 0.0
                type: integer
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this is about.
                format: int64
                type: integer
              phase:
                default: Pending
                description: How far it is.
                enum:
                - Pending
                - Running
                - Paused
                - Completed
                type: string
              unknown:
                default: 0
                description: Those that do not tell what is asked.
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
