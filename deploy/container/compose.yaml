# Three nodes in three zones on one machine, to try the image. In the folder of this file:
#   steled init --out cluster n0,zone-a,n0 n1,zone-b,n1 n2,zone-c,n2
#   cp cluster/ca.pem cluster/admin.token .         # for `stele`, because you cannot read the folder afterwards
#   podman unshare chown -R 10001:10001 cluster     # the user of the image: a node refuses keys that others can read
#   podman compose up
# With Docker, or with podman as root, the second to last command is: sudo chown -R 10001:10001 cluster
name: stele
x-node: &node
  image: stele
  # Bounded, because compose cannot exempt the exit codes 2 (settings) and 70 (damage), which need an operator.
  restart: on-failure:3
  stop_grace_period: 30s
services:
  n0:
    <<: *node
    command: [serve, --config, /etc/stele/n0.toml]
    volumes:
      - ./cluster/n0.toml:/etc/stele/n0.toml:ro
      - ./cluster/n0.pem:/etc/stele/n0.pem:ro
      - ./cluster/n0-key.pem:/etc/stele/n0-key.pem:ro
      - ./cluster/ca.pem:/etc/stele/ca.pem:ro
      - ./cluster/log-key.pem:/etc/stele/log-key.pem:ro
      - n0:/var/lib/stele
    ports: ["127.0.0.1:7400:7400"]
  n1:
    <<: *node
    command: [serve, --config, /etc/stele/n1.toml]
    volumes:
      - ./cluster/n1.toml:/etc/stele/n1.toml:ro
      - ./cluster/n1.pem:/etc/stele/n1.pem:ro
      - ./cluster/n1-key.pem:/etc/stele/n1-key.pem:ro
      - ./cluster/ca.pem:/etc/stele/ca.pem:ro
      - ./cluster/log-key.pem:/etc/stele/log-key.pem:ro
      - n1:/var/lib/stele
    ports: ["127.0.0.1:7401:7400"]
  n2:
    <<: *node
    command: [serve, --config, /etc/stele/n2.toml]
    volumes:
      - ./cluster/n2.toml:/etc/stele/n2.toml:ro
      - ./cluster/n2.pem:/etc/stele/n2.pem:ro
      - ./cluster/n2-key.pem:/etc/stele/n2-key.pem:ro
      - ./cluster/ca.pem:/etc/stele/ca.pem:ro
      - ./cluster/log-key.pem:/etc/stele/log-key.pem:ro
      - n2:/var/lib/stele
    ports: ["127.0.0.1:7402:7400"]
volumes: {n0: {}, n1: {}, n2: {}}
