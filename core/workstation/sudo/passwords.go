package sudo

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// groupsFile, in the state directory, records which hosts share a sudo password. It maps Host.id to a group, and omits
// hosts that use the default password. It contains no passwords.
const groupsFile = "sudo-groups.json"

// group is a random name for a set of logins that share a password. The default group has the empty name.
type group string

// password is what a command knows about the password of a group.
type password struct {
	group   group
	untried []byte // as typed
	text    []byte // set once a host has accepted it
	failure error  // if set, the group's other hosts fail with this error without trying
}

func (r Request) try(text []byte) error {
	return r.Try(&wire.SudoPassword{Text: slices.Clone(text), HostKey: r.Host.Key})
}

// id identifies a host in groupsFile. It includes the host key, because different hosts behind different jump hosts can
// have the same network address.
func (h Host) id() string { return h.Login + " " + h.Key }

func isWrong(err error) bool { return fault.CodeOf(err) == wire.CodeSudoWrongPassword }

// send tries the password of the host's group, asking the user for it if needed. Like all Keeper methods in this file,
// it requires the caller to hold k.mu.
func (k *Keeper) send(ctx context.Context, r Request) error {
	p, err := k.passwordOf(r.Host)
	switch {
	case err != nil:
		return err
	case p.failure != nil:
		return p.failure
	case p.text == nil:
		return k.sendFirst(ctx, r, p)
	}
	k.mu.Unlock()

	err = r.try(p.text)
	k.mu.Lock()
	if isWrong(err) {
		return k.sendOther(ctx, r, p, err)
	}

	return err
}

// sendFirst asks the user for a group's password, and tries it on this host. If the host rejects it, no other host in
// the group gets it, so that one typo does not cause a failed attempt on every host.
func (k *Keeper) sendFirst(ctx context.Context, r Request, p *password) (err error) {
	if p.untried == nil {
		if p.untried, err = k.askPassword(ctx, r.Host, "", nil); err != nil {
			return err
		}
	}

	for _, other := range k.passwords {
		if other.failure != nil && bytes.Equal(other.untried, p.untried) && k.accepted(p.untried) == nil {
			return other.failure // askpass repeated a password that another group already rejected
		}
	}

	err = r.try(p.untried)
	if isWrong(err) {
		p.failure = fault.New(fault.Unreachable, wire.CodeSudoPassword, "your sudo password was not sent because %s already rejected it", r.Host.Login)
		// Assume that this host has a different password, and move it to a new group. If it was only a typo, a later
		// command merges the groups again (see below).
		return cmp.Or(k.setGroup(ctx, r.Host, group(rand.Text())), err)
	}
	if err != nil {
		return err
	}

	same := k.accepted(p.untried)
	p.text = p.untried
	if same == nil {
		return nil
	}

	// Two groups turn out to have the same password, so merge them. Keep the smaller name, so that the default group
	// (the empty name) always survives.
	return k.changeGroups(ctx, func(groups map[string]group) {
		for id, g := range groups {
			if g == max(same.group, p.group) {
				groups[id] = min(same.group, p.group)
			}
		}
	})
}

// sendOther handles a host that rejected a password that other hosts accept. It moves the host to its own group, and
// asks the user for a different password. This is the host's last attempt.
func (k *Keeper) sendOther(ctx context.Context, r Request, refused *password, refusal error) (err error) {
	own := &password{group: group(rand.Text()), failure: refusal}
	k.passwords[own.group] = own
	if err := k.setGroup(ctx, r.Host, own.group); err != nil {
		return err
	}

	remark := "it differs from the other hosts' password"
	if k.lastOther != nil {
		remark = "it also differs; press Enter to use the password for " + printable.Line(k.lastOtherLogin)
	}

	text, err := k.askPassword(ctx, r.Host, " ("+remark+")", k.lastOther)
	if err != nil {
		return err
	}
	if bytes.Equal(text, refused.text) { // askpass may return the same password every time
		return refusal
	}

	if err := r.try(text); err != nil {
		return err
	}

	k.lastOther = text
	k.lastOtherLogin = r.Host.Login
	if same := k.accepted(text); same != nil {
		return k.setGroup(ctx, r.Host, same.group)
	}

	own.text = text
	own.failure = nil
	return nil
}

// askPassword prompts for a host's password. If the user just presses Enter, it returns "preset".
func (k *Keeper) askPassword(ctx context.Context, host Host, remark string, preset []byte) (text []byte, _ error) {
	if IsQuiet(ctx) {
		return nil, ErrNobody
	}
	if k.failure == nil {
		text, k.failure = k.Person.Password(ctx, "sudo password for "+printable.Line(host.Login)+remark+": ")
	}
	if text != nil && len(text) == 0 {
		text = preset
	}

	if k.failure == nil && len(text) == 0 {
		k.failure = fault.New(fault.Unreachable, wire.CodeSudoPassword, "no sudo password was entered")
	}
	if k.failure != nil {
		return nil, k.failure
	}

	return text, nil
}

// accepted returns a password with this text that a host has accepted, or nil.
func (k *Keeper) accepted(text []byte) *password {
	for _, p := range k.passwords {
		if bytes.Equal(p.text, text) {
			return p
		}
	}
	return nil
}

func (k *Keeper) passwordOf(host Host) (*password, error) {
	state, err := k.Dirs.State()
	if err != nil {
		return nil, err
	}

	var groups map[string]group
	if err := durable.ReadJSON(filepath.Join(state, groupsFile), &groups); err != nil {
		return nil, err
	}
	if k.passwords == nil {
		k.passwords = map[group]*password{}
	}

	g := groups[host.id()]
	if k.passwords[g] == nil {
		k.passwords[g] = &password{group: g}
	}

	return k.passwords[g], nil
}

func (k *Keeper) setGroup(ctx context.Context, host Host, g group) error {
	return k.changeGroups(ctx, func(groups map[string]group) { groups[host.id()] = g })
}

// changeGroups updates groupsFile. It ignores cancellation, so that even after Ctrl-C the next command does not retry a
// rejected password.
func (k *Keeper) changeGroups(ctx context.Context, change func(map[string]group)) error {
	state, err := k.Dirs.State()
	if err != nil {
		return err
	}

	var groups map[string]group
	return durable.UpdateJSON(context.WithoutCancel(ctx), filepath.Join(state, groupsFile), &groups, func() error {
		if groups == nil {
			groups = map[string]group{}
		}
		change(groups)
		return nil
	})
}
