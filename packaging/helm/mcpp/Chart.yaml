apiVersion: v2
name: mcpp
description: Forwards the logs of MCP servers, counts their tool calls and alerts on their health
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.27.0-0"
