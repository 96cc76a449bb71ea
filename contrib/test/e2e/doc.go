// Package e2e tests the built programs on real hosts: fleet and planed run here, and agentd
// runs on machines with their own systemd and sshd behind NAT. The tests are skipped where
// the lab cannot run. With FLEET_LAB=required they fail instead.
//
// The tests use the programs as users and scripts do, and do not depend on their
// internals.
package e2e
