{apiVersion: v2, name: harbour, version: 1.0.0, description: A custom kind with admission webhooks.}
