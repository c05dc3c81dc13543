apiVersion: v2
name: qiang
description: A flash-sale engine that reserves limited stock for a rush of buyers
type: application
# Both equal the version in Cargo.toml. `deploy/check lint` compares them.
version: 0.12.0
appVersion: "0.12.0"
kubeVersion: ">=1.27.0-0"
keywords: [flash-sale, inventory, raft]
