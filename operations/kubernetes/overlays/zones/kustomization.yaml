# Spreads pods evenly over zones. Pods that would make them uneven do not start. If one of three zones fails, a
# third of the generators is gone. A tenant's home and the copy of its series are in different zones.
#
# Pods learn their zone from a label that Kubernetes sets from version 1.35 on. Volumes need a storage class with
# volumeBindingMode: WaitForFirstConsumer.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
patches:
  - target: {kind: Deployment, name: spanmill-distributor}
    patch: |-
      - {op: test, path: /spec/template/spec/topologySpreadConstraints/0/topologyKey, value: topology.kubernetes.io/zone}
      - {op: replace, path: /spec/template/spec/topologySpreadConstraints/0/whenUnsatisfiable, value: DoNotSchedule}
  - target: {kind: StatefulSet, name: spanmill-generator}
    patch: |-
      - {op: test, path: /spec/template/spec/topologySpreadConstraints/0/topologyKey, value: topology.kubernetes.io/zone}
      - {op: replace, path: /spec/template/spec/topologySpreadConstraints/0/whenUnsatisfiable, value: DoNotSchedule}
