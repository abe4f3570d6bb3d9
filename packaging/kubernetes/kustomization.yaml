# Runs mcpp on every node. Set the image and LOGS_URL below; docs/reference/kubernetes.md has the details.
#
#   kubectl apply -k packaging/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mcpp
resources: [daemonset.yaml]

images:
  - name: mcpp
    newName: registry.example.com/mcpp    # built from packaging/Dockerfile
    newTag: latest

# The generated names end in a hash of the contents, so a change replaces the pods.
configMapGenerator:
  - name: mcpp-env
    literals:
      - LOGS_URL=https://logs.example.com/kubernetes
  - name: mcpp-pipeline
    files: [pipeline.yaml]
