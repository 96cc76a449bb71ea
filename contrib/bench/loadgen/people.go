package main

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// each calls f for the numbers below n, with up to "parallel" calls at once. It stops at the first error.
func each(ctx context.Context, n, parallel int, f func(i int) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	for i := 0; i < n && running.Err() == nil; i++ {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}

// rotate asks n machines, evenly spread over the fleet, to rotate to the given kind of credential.
func (r *run) rotate(ctx context.Context, n int, kind string) error {
	return each(ctx, n, 16, func(i int) error {
		return swarm.Retry(ctx, func() error {
			_, err := r.client.RequestCredentialRotation(ctx, r.id(i*r.machines/n), 0, kind)
			return err
		})
	})
}

// command runs and measures a person's command. Each command opens a new connection, as fleet does.
func (r *run) command(ctx context.Context, f func(*planeclient.Client) error) error {
	c, err := r.site.plane.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	began := time.Now()
	if err = f(c); ctx.Err() == nil {
		r.meter.commanded(time.Since(began), err)
	}
	return err
}

// pollOverview asks the plane for the states of the machines. All machines are running and none is a clone, so each
// machine reported as absent or as a clone is a mistake by the plane.
func (r *run) pollOverview(ctx context.Context) error {
	return r.command(ctx, func(c *planeclient.Client) error {
		o, err := c.Overview(ctx)
		if err == nil {
			r.meter.saw(r.machines-o.Machines.Present, o.Machines.SuspectedClones)
		}
		return err
	})
}

func (r *run) watch(ctx context.Context) {
	for sleep(ctx, r.interval/samplesPerInterval/3) == nil {
		r.pollOverview(ctx)
	}
}

// sealed has the header and the size of a short encrypted order.
var sealed = append([]byte("age-encryption.org/v1\n"), make([]byte, 830)...)

// assign gives orders, log requests and rotations to random machines until ctx ends.
func (r *run) assign(ctx context.Context) {
	if r.work == 0 {
		return
	}
	interval := time.Duration(float64(r.interval) / (r.work * float64(r.machines)))
	for i := 0; ctx.Err() == nil; i++ {
		next := time.Now().Add(interval)
		r.give(ctx, tasks[i%len(tasks)]) // the report counts the failures
		sleep(ctx, time.Until(next))
	}
}

const orderTask = "order"

var tasks = []string{orderTask, wire.RequestLogs, wire.RequestRotate}

// give gives a task to a random machine.
func (r *run) give(ctx context.Context, task string) error {
	id := r.id(rand.IntN(r.machines))
	return r.command(ctx, func(c *planeclient.Client) error {
		ctx := context.WithoutCancel(ctx) // always wait for the answer, so that every accepted order is recorded
		if task != orderTask {
			_, err := c.QueueMachineRequest(ctx, id, task)
			return err
		}
		o, err := c.SubmitOrder(ctx, &wire.OrderSubmission{MachineID: id, ID: wire.NewOrderID(), ContentDigest: secret.New("").Digest().Hex(),
			ExpiresAt: wire.Time{Time: time.Now().Add(24 * time.Hour)}, SealedOrder: sealed})
		if err == nil {
			r.orders = append(r.orders, o.WithoutVerifying())
		}
		return err
	})
}

// herd registers up to 100 people, and then performs r.logins logins with their keys, 500 at a time.
func (r *run) herd(ctx context.Context) error {
	keys := make([]ssh.Signer, min(r.logins, len(r.site.plane.Invitations)))
	err := each(ctx, len(keys), 16, func(i int) error {
		_, key, err := ed25519.GenerateKey(nil)
		if err != nil {
			return err
		}
		if keys[i], err = ssh.NewSignerFromKey(key); err != nil {
			return err
		}
		return login(ctx, r.client, keys[i], r.site.plane.Invitations[i])
	})
	if err != nil {
		return fmt.Errorf("cannot register a key: %w", err)
	}

	each(ctx, r.logins, 500, func(i int) error {
		r.command(ctx, func(c *planeclient.Client) error { return login(ctx, c, keys[i%len(keys)], secret.Text{}) })
		return nil // the report counts the failures
	})

	// Logging in must still work after the burst.
	return swarm.Retry(ctx, func() error { return login(ctx, r.client, keys[0], secret.Text{}) })
}

func login(ctx context.Context, c *planeclient.Client, key ssh.Signer, invitation secret.Text) error {
	challenge, err := c.Challenge(ctx)
	if err != nil {
		return err
	}
	signature, err := artifact.Sign(wire.LoginTextToSign(challenge.Nonce, c.URL()), key, wire.NamespaceLogin)
	if err != nil {
		return err
	}
	_, err = c.Login(ctx, wire.LoginRequest{Nonce: challenge.Nonce, PlaneURL: c.URL(), Signature: string(signature), InvitationSecret: invitation.Reveal(),
		PublicKey: strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key.PublicKey())))})
	return err
}
