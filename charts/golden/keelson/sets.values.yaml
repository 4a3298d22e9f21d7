sets: 2
allowInsecure: true
admissionPolicy: true
backup: {enabled: true}
