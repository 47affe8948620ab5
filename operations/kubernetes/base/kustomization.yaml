apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - distributor.yaml
  - distributor-service.yaml
  - distributor-disruption.yaml
  - distributor-network-policy.yaml
  - generator.yaml
  - generator-service.yaml
  - generator-disruption.yaml
  - generator-network-policy.yaml
  - gossip-service.yaml
  - gossip-network-policy.yaml
configMapGenerator:
  # Its name ends in a hash of the contents, so a change restarts all pods.
  - name: spanmill
    files: [spanmill.yaml]
  # spanmill reads this file again when it changes, so no restart is needed.
  - name: spanmill-overrides
    files: [overrides.yaml]
    options: {disableNameSuffixHash: true}
images:
  # Built from operations/container/Containerfile.
  - name: spanmill
    newName: registry.example.com/spanmill
    newTag: 0.4.1-dev
