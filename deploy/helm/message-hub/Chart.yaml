apiVersion: v2
name: message-hub
description: Carries messages between services, from any node, and loses none
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.27.0-0"
