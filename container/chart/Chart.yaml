apiVersion: v2
name: bilrost
description: A highly available MQTT broker cluster
type: application
keywords: [mqtt, broker, iot]
kubeVersion: ">=1.26.0-0"
# `make chart` sets both versions.
version: 0.0.0
appVersion: latest
