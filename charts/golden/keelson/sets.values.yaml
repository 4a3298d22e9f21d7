sets: 2
allowInsecure: true
admissionPolicy: true
backup: {enabled: true, schedule: "*/4 * * * *", keep: 2520}
