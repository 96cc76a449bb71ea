package sshproxy

import (
	"context"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/system/backoff"
)

// maxWaitingKeepalives lets ssh ask every second for 18 hours.
const maxWaitingKeepalives = 1 << 16

// serveGlobalRequests answers in the order of the requests (RFC 4254, section 4). It keeps reading while keepalives wait,
// because unread requests would stop all channels.
func (p *proxy) serveGlobalRequests(ctx context.Context, requests <-chan *ssh.Request) {
	forwards := reverseForwards{proxy: p, stops: map[string]context.CancelFunc{}}
	var waiting keepalives
	var signOfLife <-chan struct{} // nil unless fleet is testing the machine

	for {
		select {
		case <-ctx.Done():
			return
		case <-signOfLife:
			signOfLife = nil
			waiting.answer()
		case r, isOpen := <-requests:
			if !isOpen {
				return
			}
			if r.Type != "keepalive@openssh.com" {
				waiting.answer()
				forwards.serve(ctx, r)
				continue
			}

			waiting.add(r)
			if signOfLife == nil {
				signOfLife = p.testMachine(ctx)
			}
		}
	}
}

// keepalives holds the requests that wait for a sign of life.
type keepalives []*ssh.Request

func (k *keepalives) add(r *ssh.Request) {
	if len(*k) == maxWaitingKeepalives {
		k.answer()
	}
	*k = append(*k, r)
}

// answer refuses the requests, as sshd does. Any answer satisfies ssh.
func (k *keepalives) answer() {
	for _, r := range *k {
		r.Reply(false, nil)
	}
	*k = nil
}

// testMachine returns a channel that is closed once anything has arrived from the machine. ssh decides how long to wait.
func (p *proxy) testMachine(ctx context.Context) <-chan struct{} {
	arrived := make(chan struct{})
	p.work.Go(func() {
		delays := backoff.Delays{First: 100 * time.Millisecond, Limit: 3 * time.Second}
		for {
			err := p.agent.Target.AwaitSignOfLife(ctx)
			switch {
			case err == nil:
				close(arrived)
				return
			case agentclient.IsFinal(err):
				p.end(err)
				return
			case delays.Wait(ctx) != nil:
				return
			}
		}
	})
	return arrived
}
