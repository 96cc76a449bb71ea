package ssh

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/ssh/sshconfig"
)

type keyOfType struct {
	ssh.PublicKey
	name string
}

func (k keyOfType) Type() string { return k.name }

func TestLoginThatMayHaveAskedCountsAsAttended(t *testing.T) { // R32
	withAgent := &sshconfig.Config{IdentityAgent: "agent"}
	for _, c := range []struct {
		name    string
		chain   sshconfig.Chain
		keyType string // of a signature during the login
		takes   time.Duration
		want    bool
	}{
		{name: "key file", chain: sshconfig.Chain{Target: &sshconfig.Config{}}},
		{name: "ssh-agent", chain: sshconfig.Chain{Target: withAgent}, keyType: ssh.KeyAlgoED25519, takes: slowSignature - 1},
		{name: "jump host", chain: sshconfig.Chain{Target: withAgent, Jumps: []*sshconfig.Config{{}}}},
		{name: "confirmation", chain: sshconfig.Chain{Target: withAgent}, keyType: ssh.KeyAlgoED25519, takes: slowSignature, want: true},
		{name: "security key", chain: sshconfig.Chain{Target: withAgent}, keyType: ssh.CertAlgoSKED25519v01, takes: 1, want: true},
		{name: "security key at the jump host", chain: sshconfig.Chain{Target: &sshconfig.Config{}, Jumps: []*sshconfig.Config{withAgent}},
			keyType: ssh.KeyAlgoSKECDSA256, takes: 1, want: true},
		{name: "proxy command", chain: sshconfig.Chain{Target: &sshconfig.Config{ProxyCommand: "nc"}}, want: true},
		{name: "proxy command to the jump host", chain: sshconfig.Chain{Target: withAgent, Jumps: []*sshconfig.Config{{ProxyCommand: "nc"}}}, want: true},
		{name: "vendor's transport", chain: sshconfig.Chain{Target: &sshconfig.Config{Transport: &sshconfig.Transport{Name: "vpn"}}}, want: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var queues SSHAgentQueues
				agent := queues.forSocket("agent")
				agent.noteSignature(keyOfType{name: ssh.KeyAlgoSKED25519}, time.Now()) // for an earlier login

				began := time.Now()
				if c.keyType != "" {
					time.Sleep(c.takes)
					agent.noteSignature(keyOfType{name: c.keyType}, began)
				}
				if got := mayHaveNeededUser(&c.chain, &queues, began); got != c.want {
					t.Errorf("got %t, want %t", got, c.want)
				}
			})
		})
	}
}

func TestSlowLoginCountsAsAttended(t *testing.T) { // R32
	for took, want := range map[time.Duration]bool{time.Second: false, 3 * time.Second: false, 4 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			conn := &Conn{rtt: 100 * time.Millisecond}
			conn.MarkAttendedIfSlow(time.Now().Add(-took), loginRoundTrips)
			if got := conn.WasAttended(); got != want {
				t.Errorf("after %v: got %t, want %t", took, got, want)
			}
		})
	}
}
