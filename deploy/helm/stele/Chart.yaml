apiVersion: v2
name: stele
description: A replicated ledger database whose documents can be proved
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.25.0-0"
