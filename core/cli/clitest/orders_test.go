//go:build integration

package clitest

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"crypto/ed25519"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

// cmdOrder is the script command `order MACHINE ID [CONTENT]`. It submits an order as the person
// dana. The order contains no real command: the plane only gets a digest of CONTENT.
func cmdOrder(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		p := current(ts)
		c, err := p.client()
		if err != nil {
			return err
		}
		defer c.Close()

		_, err = c.SubmitOrder(ctx, &wire.OrderSubmission{
			MachineID:     p.machines[args[0]].id,
			ID:            args[1],
			ContentDigest: secret.FromString(strings.Join(args[2:], " ")).Digest().Hex(),
			ExpiresAt:     wire.Time{Time: time.Now().Add(time.Hour)},
			SealedOrder:   []byte("age-encryption.org/v1\n"),
		})

		return err
	})
}

// cmdReport is the script command `report MACHINE ID STATE [EXIT|CODE]`. Unless it runs that order, the
// machine asks the plane for one, and must get the one with this ID, or any order for *. Then it reports the
// state of that order.
func cmdReport(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		p, name, id := current(ts), args[0], args[1]
		offer := p.machines[name].claimed
		if offer.OrderID != id {
			offer = wire.OrderOffer{}
			out, err := p.ask(ctx, name, wire.PathOrderClaim, `{"idle":true}`)
			if err != nil || json.Unmarshal(out, &offer) != nil || offer.OrderID == "" || id != "*" && offer.OrderID != id {
				return fmt.Errorf("claim: %s, %w", out, err)
			}
		}

		p.machines[name].claimed = wire.OrderOffer{}
		if args[2] == wire.OrderRunning {
			p.machines[name].claimed = offer
		}

		r := wire.OrderReport{State: args[2], ClaimNumber: offer.ClaimNumber}
		if len(args) > 3 {
			if n, err := strconv.Atoi(args[3]); err == nil {
				r.ExitCode = &n
			} else {
				r.Code = args[3]
			}
		}

		body, err := json.Marshal(r)
		if err == nil {
			_, err = p.ask(ctx, name, strings.Replace(wire.PathOrderState, "{id}", offer.OrderID, 1), string(body))
		}

		return err
	})
}

// cmdAddress is the script command `address MACHINE…`. It records an address for orders for each machine, and writes a
// key that signs orders to the file "key".
func cmdAddress(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(context.Context) error {
		p := current(ts)
		state, err := localstate.DirsOf(ts.Getenv).OpenPlane(p.url)
		if err != nil {
			return err
		}

		for _, name := range args {
			key, err := orderformat.NewDecryptionKey()
			if err != nil {
				return err
			}
			audienceKey := orderformat.AudienceKey{Audience: secret.FromString(name).Digest().Hex(), EncryptionKey: key.Recipient()}
			if err := state.MachineKeys().SaveAudienceKey(p.machines[name].id, localstate.AudienceKeyRecord{MachineName: name, Value: audienceKey.String()}); err != nil {
				return err
			}
		}

		block, err := ssh.MarshalPrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), "")
		if err != nil {
			return err
		}

		return os.WriteFile(ts.MkAbs("key"), pem.EncodeToMemory(block), 0o600)
	})
}

// cmdNoOrder is the script command `noorder MACHINE`. The machine asks the plane for an order, and must get none.
func cmdNoOrder(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		var offer wire.OrderOffer
		out, err := current(ts).ask(ctx, args[0], wire.PathOrderClaim, `{"idle":true}`)
		if err != nil || json.Unmarshal(out, &offer) != nil || offer.OrderID != "" {
			return fmt.Errorf("claim: %s, %w", out, err)
		}
		return nil
	})
}
