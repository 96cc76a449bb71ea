package agentmaint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// removalOrderTimeout is how long a handover waits for an online machine to run its order.
const removalOrderTimeout = time.Minute

// Handover removes the former owner's keys from the signers of machines that get a new owner. It is for machines outside a team,
// whose signers nothing else maintains. Its methods are safe for concurrent use. The caller must close it.
type Handover struct {
	client    *planeclient.Client
	newOwner  string
	installer func() (*install.Env, error)

	ordersMu   sync.Mutex // a batch client is not safe for concurrent use
	orders     *batchcmd.Client
	openOrders func() (*batchcmd.Client, error)
}

// NewHandover returns a Handover to the user newOwner. "signKey" is the value of --sign-key.
func NewHandover(e *installenv.Env, c *factory.Call, client *planeclient.Client, newOwner, signKey string) *Handover {
	return &Handover{client: client, newOwner: newOwner, installer: sync.OnceValues(e.InstallerWithoutLogin),
		openOrders: func() (*batchcmd.Client, error) { return batchcmd.OpenWithoutDepot(c, reach.OverLinks(), signKey) }}
}

// Close releases the signing key.
func (h *Handover) Close() {
	if h.orders != nil {
		h.orders.Close()
	}
}

// HandoverResult says what became of the former owner's keys.
type HandoverResult struct {
	Note string // for the user, or ""
	// Incomplete is set if the machine has its new owner, but may still accept a key of the former one.
	Incomplete error
}

// formerKeys are the signers of one machine that belong to its former owner.
type formerKeys struct {
	machine      lookup.Machine
	row          wire.Machine // before the transfer
	fingerprints []string
	isOtherLeft  bool // another key has full access
	hasStrangers bool // such a key is not the new owner's, and may be one that an earlier owner has left
	isOverSSH    bool
	losesAccess  bool // see losesAccessByTransfer
	isUnknown    bool // the machine has not reported all its signers
}

// Run calls transfer(), and removes the keys. It returns an error only if the machine keeps its owner.
func (h *Handover) Run(ctx context.Context, m lookup.Machine, transfer func() error) (HandoverResult, error) {
	keys, err := h.findFormerKeys(ctx, m)
	if err != nil {
		return HandoverResult{}, err
	}

	keys.losesAccess = len(keys.fingerprints) > 0 && !keys.isOverSSH && h.losesAccessByTransfer(ctx, keys.row)
	isRemovable := len(keys.fingerprints) > 0 && keys.isOtherLeft
	removesFirst := isRemovable && keys.losesAccess
	var removalErr error
	if removesFirst {
		if removalErr = h.remove(ctx, keys); ctx.Err() != nil {
			return HandoverResult{}, ctx.Err()
		}
	}

	if err := transfer(); err != nil {
		if removesFirst && removalErr == nil {
			err = fmt.Errorf("your key is no longer a signer, but the machine was not transferred: %w", err)
		}
		return HandoverResult{}, err
	}

	if isRemovable && !removesFirst {
		removalErr = h.remove(ctx, keys)
	}
	return keys.result(h.newOwner, removalErr), nil
}

func (h *Handover) findFormerKeys(ctx context.Context, m lookup.Machine) (keys formerKeys, err error) {
	keys.machine = m
	if keys.row, err = h.client.Machine(ctx, m.ID); err != nil {
		return keys, err
	}

	owner, err := h.client.Person(ctx, keys.row.Owner)
	if code := fault.CodeOf(err); code == wire.CodeNotFound || code == wire.CodeForbidden {
		return keys, nil // the owner is gone, or the caller is a token, whose transfer the plane refuses
	} else if err != nil {
		return keys, err
	}

	reports, err := h.client.ReportedSigners(ctx, []string{m.ID})
	report := reports[m.ID]
	if err != nil || report.TeamReport != nil {
		return keys, err
	}

	signers := report.Signers
	if current, err := h.signersOverSSH(ctx, m); err == nil {
		signers, keys.isOverSSH = current, true
	}

	keys.isUnknown = report.Incomplete && !keys.isOverSSH
	next := owner
	if owner.Name != h.newOwner {
		next, _ = h.client.Person(ctx, h.newOwner) // the transfer reports a missing user
	}

	for _, s := range signers {
		isSigner := func(k wire.PersonKey) bool { return k.Fingerprint == s.Fingerprint }
		isNewOwners := slices.ContainsFunc(next.Keys, isSigner)
		if slices.ContainsFunc(owner.Keys, isSigner) && !isNewOwners {
			keys.fingerprints = append(keys.fingerprints, s.Fingerprint)
		} else if s.Kind == wire.SignerFull {
			keys.isOtherLeft = true
			keys.hasStrangers = keys.hasStrangers || !isNewOwners
		}
	}
	return keys, ctx.Err()
}

func (h *Handover) signersOverSSH(ctx context.Context, m lookup.Machine) (all []wire.ReportedSigner, _ error) {
	if m.Link == nil {
		return nil, errors.ErrUnsupported
	}
	installer, err := h.installer()
	if err != nil {
		return nil, err
	}

	signers, err := installer.ListSigners(ctx, *m.Link)
	for _, s := range signers {
		all = append(all, wire.ReportedSigner{Fingerprint: s.Fingerprint, Kind: s.Kind()})
	}
	return all, err
}

// losesAccessByTransfer reports whether a member is giving away their own machine, to which they can send no order afterwards. It
// returns false if the plane is sure to refuse the transfer.
func (h *Handover) losesAccessByTransfer(ctx context.Context, row wire.Machine) bool {
	me, err := h.client.Whoami(ctx)
	if err != nil || me.Role != wire.RoleMember || me.Name != row.Owner {
		return false
	}
	to, err := h.client.Person(ctx, h.newOwner)
	return err == nil && !to.Locked && to.Role != wire.RoleLimited
}

func (h *Handover) remove(ctx context.Context, keys formerKeys) error {
	if !keys.isOverSSH {
		return h.removeByOrder(ctx, keys)
	}

	installer, _ := h.installer() // it has listed the signers
	err := installer.RemoveSigners(ctx, *keys.machine.Link, NewChangeTimestampFlag(), keys.fingerprints)
	if CountMissingSigners(err) > 0 {
		return nil
	}
	return err
}

// removeByOrder needs an online machine. The report of another may be outdated, and its order could remove the last full signer.
func (h *Handover) removeByOrder(ctx context.Context, keys formerKeys) error {
	if keys.row.Presence != wire.Present {
		return errors.New("the machine is offline")
	}

	target, err := h.submitRemoval(ctx, keys)
	if err != nil {
		return err
	}

	for end := time.Now().Add(removalOrderTimeout); time.Now().Before(end) && backoff.Sleep(ctx, 250*time.Millisecond); {
		order, err := h.orders.VerifyingClient.Order(ctx, target.ID, target.Order.ID)
		switch {
		case err != nil:
			return err
		case order.Succeeded():
			return nil
		case wire.IsEndedOrderState(order.State):
			return fmt.Errorf("the order %s did not succeed", order.ID)
		}
	}
	return fmt.Errorf("the order %s has not finished", target.Order.ID)
}

func (h *Handover) submitRemoval(ctx context.Context, keys formerKeys) (_ batch.Target, err error) {
	h.ordersMu.Lock()
	defer h.ordersMu.Unlock()

	if h.orders == nil {
		if h.orders, err = h.openOrders(); err != nil {
			return batch.Target{}, err
		}
	}

	m := keys.machine
	m.Link = nil // SSH has just failed
	id := wire.NewOrderID()
	order := RemoveSignersOrder(keys.row.Agent, NewChangeTimestampFlag(), keys.fingerprints)
	job := batch.Job{Work: order.Work, Machines: []lookup.Machine{m}, FirstRoundOrderID: id}
	request := batch.Request{BatchID: id, About: &wire.BatchAbout{Kind: order.BatchKind}, Jobs: []batch.Job{job}, InspectBeforeRepeat: true}
	targets, err := h.orders.Submit(ctx, request)
	if err != nil {
		return batch.Target{}, err
	}
	return targets[0], targets[0].Err
}

func (k formerKeys) result(newOwner string, removalErr error) HandoverResult {
	name := k.machine.DisplayName()
	formerOwner := phrase.Sanitize(k.row.Owner)
	switch {
	case len(k.fingerprints) == 0 && k.isUnknown:
		return HandoverResult{Note: fmt.Sprintf("%s has not reported its signers, and may accept the key of %s; check later with: %s",
			name, formerOwner, command.Quote("fleet", "signers", "ls", name))}
	case len(k.fingerprints) == 0 && k.hasStrangers:
		return HandoverResult{Note: fmt.Sprintf("%s also accepts keys that are not those of %s; check them with: %s",
			name, newOwner, command.Quote("fleet", "signers", "ls", name))}
	case len(k.fingerprints) == 0:
		return HandoverResult{}
	case k.isOtherLeft && removalErr == nil:
		return HandoverResult{Note: fmt.Sprintf("%s no longer accepts the key of %s", name, formerOwner)}
	}

	removal := []string{"fleet", "signers", "rm", name, "--or-order"}
	for _, fingerprint := range k.fingerprints {
		removal = append(removal, "--key", fingerprint)
	}

	addition := command.Quote("fleet", "signers", "add", name, "--or-order", "--key", newOwner+".pub")
	why := "it has no other signer with full access"
	hint := "add the new owner's key, and then remove the old one:\n" + addition
	if removalErr != nil {
		why = "the removal failed: " + fault.Of(removalErr).Msg
		hint = "have the new owner, or another signer who can reach the machine, run:"
	} else if k.losesAccess {
		hint = "to send orders, you need " + newOwner + " to transfer the machine back; then " + hint
	}

	const format = "%s now belongs to %s, but still accepts the key of %s (%s), because %s"
	incomplete := fault.New(fault.Refused, "signer_remains", format, name, newOwner, formerOwner, strings.Join(k.fingerprints, ", "), why)
	return HandoverResult{Incomplete: incomplete.WithHint("%s\n%s", hint, command.Quote(removal...))}
}
