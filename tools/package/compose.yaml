# A closed cluster of three gateways, from the image that tools/package/image makes:
#
#   docker compose -f tools/package/compose.yaml up --detach
#   docker exec gw-1 sensorctl status
#
# gw-1 founds the cluster, and `token` writes the token with which the others join. A service that starts too early is restarted.
name: sensorctl

x-gateway: &gateway
  image: sensorctl:0.4.0
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped

services:
  gw-1:
    <<: *gateway
    container_name: gw-1
    # With a token in `join`, a gw-1 that has lost its volume founds no second cluster.
    volumes: [gw-1:/var/lib/sensorctl, join:/var/lib/sensorctl-join]
    environment:
      SENSORCTL_NODE_ID: gw-1
      SENSORCTL_NODE_LISTEN: 0.0.0.0:7401
      SENSORCTL_NODE_ADVERTISE: gw-1:7401

  token:
    <<: *gateway
    restart: on-failure
    depends_on: [gw-1]
    network_mode: container:gw-1
    volumes: [gw-1:/var/lib/sensorctl, join:/var/lib/sensorctl-join]
    command: token gateway --uses 2 --for 10m --file /var/lib/sensorctl-join/token

  gw-2:
    <<: *gateway
    container_name: gw-2
    volumes: [gw-2:/var/lib/sensorctl, join:/var/lib/sensorctl-join]
    environment:
      SENSORCTL_NODE_ID: gw-2
      SENSORCTL_NODE_LISTEN: 0.0.0.0:7401
      SENSORCTL_NODE_ADVERTISE: gw-2:7401
      SENSORCTL_ACCESS_TOKEN: /var/lib/sensorctl-join/token

  gw-3:
    <<: *gateway
    container_name: gw-3
    volumes: [gw-3:/var/lib/sensorctl, join:/var/lib/sensorctl-join]
    environment:
      SENSORCTL_NODE_ID: gw-3
      SENSORCTL_NODE_LISTEN: 0.0.0.0:7401
      SENSORCTL_NODE_ADVERTISE: gw-3:7401
      SENSORCTL_ACCESS_TOKEN: /var/lib/sensorctl-join/token

networks:
  default:
    # Remove this to reach devices and databases outside, or to publish port 7501.
    internal: true

volumes:
  gw-1:
  gw-2:
  gw-3:
  join:
