package ssh

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/ssh/sshconfig"
)

// slowSignature is how long an ssh-agent can take without having asked its user.
const slowSignature = 250 * time.Millisecond

// slowStep is how long a login or sudo can take, besides its round trips, without having waited for an approval elsewhere.
const slowStep = 2 * time.Second

// loginRoundTrips leaves room for several keys, for each hop.
const loginRoundTrips = 15

// WasAttended reports whether the login may have needed the user, so that another one could surprise them (R32).
func (c *Conn) WasAttended() bool { return c.wasAttended.Load() }

// MarkAttended records that the login, or a step such as sudo, may have needed the user.
func (c *Conn) MarkAttended() { c.wasAttended.Store(true) }

// MarkAttendedIfSlow judges a step that needs about this many round trips. A server can wait for a push notification or a browser.
func (c *Conn) MarkAttendedIfSlow(began time.Time, roundTrips int) {
	if time.Since(began) > slowStep+time.Duration(roundTrips)*c.RoundTrip() {
		c.MarkAttended()
	}
}

// noteSignature records a signature that may have needed the user.
func (q *sshAgentQueue) noteSignature(key ssh.PublicKey, began time.Time) {
	if strings.HasPrefix(key.Type(), "sk-") || time.Since(began) >= slowSignature {
		q.lastAttendedAt.Store(new(time.Now()))
	}
}

// mayHaveNeededUser judges a login that has just succeeded. fleet cannot see what other programs ask. A signature for a parallel
// login counts too.
func mayHaveNeededUser(chain *sshconfig.Chain, queues *SSHAgentQueues, began time.Time) bool {
	name := chain.TransportName()
	isDirectOrProxyJump := name == sshconfig.TransportDirect || name == sshconfig.TransportProxyJump
	if queues == nil || !isDirectOrProxyJump {
		return true
	}
	return slices.ContainsFunc(chain.Hops(), func(hop *sshconfig.Config) bool {
		last := queues.forSocket(hop.IdentityAgent).lastAttendedAt.Load()
		return hop.ProxyCommand != "" || (last != nil && last.After(began))
	})
}
