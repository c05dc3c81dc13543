apiVersion: 1
providers:
  - name: qiang
    type: file
    options: {path: /etc/grafana/dashboards}
