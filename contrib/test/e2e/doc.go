// Package e2e tests the built programs on real hosts: fleet and planed run here, and agentd
// runs on machines with their own systemd and sshd behind NAT. The tests are skipped where
// the lab cannot run. With FLEET_LAB=required they fail instead.
//
// The tests use the programs as users and scripts do, and do not depend on their
// internals.
//
// # What other tools were tested with
//
//   - SSH logins that prompt: tested with OpenSSH 9.2; not tested with Tailscale SSH, desktop askpass dialogs, proxy
//     commands before OpenSSH 8.4.
//   - the Grafana dashboard: tested with its queries; not tested with its layout.
//   - a home directory that hosts share: tested with a shared mount; not tested with NFS.
//   - the files in contrib/proxy: tested with nginx 1.22, Caddy 2.6 and HAProxy 2.6; not tested with ACME.
//   - the container image: tested with namespaces; not tested with a container engine.
//   - a database that goes back in time: tested with a lagging standby and three replicas; not tested with
//     pg_restore.
//   - PKCS #11 keys: tested with SoftHSM; not tested with hardware.
//   - S3 credentials from the AWS CLI: tested with a fake CLI; not tested with an SSO login.
//   - webhook.sh: not tested with real chat services.
//   - a path with an MTU of 1,280: tested with IPv4; not tested with IPv6.
//
// # The task limit
//
// Tests of the task limit on real hosts reach ulimit -u, but not the unit's or the slice's limit.
package e2e
