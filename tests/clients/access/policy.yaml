apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: None, users: [skiff-admin]}
- {level: Request, verbs: [create], namespaces: [default]}
- {level: Metadata, userGroups: [dev], resources: [{resources: [configmaps]}]}
