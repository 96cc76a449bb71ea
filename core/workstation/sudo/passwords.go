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

// passwordGroup is a random name for a set of logins that share a password. The default group has the empty name.
type passwordGroup string

// groupPassword is what a command knows about the password of a group.
type groupPassword struct {
	group       passwordGroup
	typed       []byte // as typed
	accepted    []byte // set once a host has accepted it
	rejectedErr error  // if set, the group's other hosts fail with this error without trying
}

func (r Request) tryPassword(text []byte) error {
	return r.TryPassword(&wire.SudoPassword{Text: slices.Clone(text), HostKeyFingerprint: r.Host.KeyFingerprint})
}

// id identifies a host in groupsFile. It includes the host key, because different hosts behind different jump hosts can
// have the same network address.
func (h Host) id() string { return h.Login + " " + h.KeyFingerprint }

func isWrongPassword(err error) bool { return fault.CodeOf(err) == wire.CodeSudoWrongPassword }

// sendPassword tries the password of the host's group, asking the user for it if needed. Like all PasswordKeeper methods in
// this file, it requires the caller to hold k.mu.
func (k *PasswordKeeper) sendPassword(ctx context.Context, r Request) error {
	p, err := k.groupPasswordOf(r.Host)
	switch {
	case err != nil:
		return err
	case p.rejectedErr != nil:
		return p.rejectedErr
	case p.accepted == nil:
		return k.promptAndSend(ctx, r, p)
	}
	k.mu.Unlock()

	err = r.tryPassword(p.accepted)
	k.mu.Lock()
	if isWrongPassword(err) {
		return k.retryWithOtherPassword(ctx, r, p, err)
	}

	return err
}

// promptAndSend asks the user for a group's password, and tries it on this host. If the host rejects it, no other host in
// the group gets it, so that one typo does not cause a failed attempt on every host.
func (k *PasswordKeeper) promptAndSend(ctx context.Context, r Request, p *groupPassword) (err error) {
	if p.typed == nil {
		if p.typed, err = k.askPassword(ctx, r.Host, "", nil); err != nil {
			return err
		}
	}

	for _, other := range k.passwords {
		if other.rejectedErr != nil && bytes.Equal(other.typed, p.typed) && k.findAccepted(p.typed) == nil {
			return other.rejectedErr // askpass repeated a password that another group already rejected
		}
	}

	err = r.tryPassword(p.typed)
	if isWrongPassword(err) {
		p.rejectedErr = fault.New(fault.Unreachable, wire.CodeSudoPassword, "your sudo password was not sent because %s already rejected it", r.Host.Login)
		// Assume that this host has a different password, and move it to a new group. If it was only a typo, a later
		// command merges the groups again (see below).
		return cmp.Or(k.setGroup(ctx, r.Host, passwordGroup(rand.Text())), err)
	}
	if err != nil {
		return err
	}

	same := k.findAccepted(p.typed)
	p.accepted = p.typed
	if same == nil {
		return nil
	}

	// Two groups turn out to have the same password, so merge them. Keep the smaller name, so that the default group
	// (the empty name) always survives.
	return k.updateGroupsFile(ctx, func(groups map[string]passwordGroup) {
		for id, g := range groups {
			if g == max(same.group, p.group) {
				groups[id] = min(same.group, p.group)
			}
		}
	})
}

// retryWithOtherPassword handles a host that rejected a password that other hosts accept. It moves the host to its own group, and
// asks the user for a different password. This is the host's last attempt.
func (k *PasswordKeeper) retryWithOtherPassword(ctx context.Context, r Request, refused *groupPassword, refusal error) (err error) {
	own := &groupPassword{group: passwordGroup(rand.Text()), rejectedErr: refusal}
	k.passwords[own.group] = own
	if err := k.setGroup(ctx, r.Host, own.group); err != nil {
		return err
	}

	remark := "it differs from the other hosts' password"
	if k.lastDifferingPassword != nil {
		remark = "it also differs; press Enter to use the password for " + printable.Line(k.lastDifferingLogin)
	}

	text, err := k.askPassword(ctx, r.Host, " ("+remark+")", k.lastDifferingPassword)
	if err != nil {
		return err
	}
	if bytes.Equal(text, refused.accepted) { // askpass may return the same password every time
		return refusal
	}

	if err := r.tryPassword(text); err != nil {
		return err
	}

	k.lastDifferingPassword = text
	k.lastDifferingLogin = r.Host.Login
	if same := k.findAccepted(text); same != nil {
		return k.setGroup(ctx, r.Host, same.group)
	}

	own.accepted = text
	own.rejectedErr = nil
	return nil
}

// askPassword prompts for a host's password. If the user just presses Enter, it returns "preset".
func (k *PasswordKeeper) askPassword(ctx context.Context, host Host, remark string, preset []byte) (text []byte, _ error) {
	if PromptsDisabled(ctx) {
		return nil, ErrCannotPrompt
	}
	if k.promptErr == nil {
		text, k.promptErr = k.Prompter.Password(ctx, "sudo password for "+printable.Line(host.Login)+remark+": ")
	}
	if text != nil && len(text) == 0 {
		text = preset
	}

	if k.promptErr == nil && len(text) == 0 {
		k.promptErr = fault.New(fault.Unreachable, wire.CodeSudoPassword, "no sudo password was entered")
	}
	if k.promptErr != nil {
		return nil, k.promptErr
	}

	return text, nil
}

// findAccepted returns a password with this text that a host has accepted, or nil.
func (k *PasswordKeeper) findAccepted(text []byte) *groupPassword {
	for _, p := range k.passwords {
		if bytes.Equal(p.accepted, text) {
			return p
		}
	}
	return nil
}

func (k *PasswordKeeper) groupPasswordOf(host Host) (*groupPassword, error) {
	state, err := k.Dirs.State()
	if err != nil {
		return nil, err
	}

	var groups map[string]passwordGroup
	if err := durable.ReadJSON(filepath.Join(state, groupsFile), &groups); err != nil {
		return nil, err
	}
	if k.passwords == nil {
		k.passwords = map[passwordGroup]*groupPassword{}
	}

	g := groups[host.id()]
	if k.passwords[g] == nil {
		k.passwords[g] = &groupPassword{group: g}
	}

	return k.passwords[g], nil
}

func (k *PasswordKeeper) setGroup(ctx context.Context, host Host, g passwordGroup) error {
	return k.updateGroupsFile(ctx, func(groups map[string]passwordGroup) { groups[host.id()] = g })
}

// updateGroupsFile updates groupsFile. It ignores cancellation, so that even after Ctrl-C the next command does not retry a
// rejected password.
func (k *PasswordKeeper) updateGroupsFile(ctx context.Context, change func(map[string]passwordGroup)) error {
	state, err := k.Dirs.State()
	if err != nil {
		return err
	}

	var groups map[string]passwordGroup
	return durable.UpdateJSON(context.WithoutCancel(ctx), filepath.Join(state, groupsFile), &groups, func() error {
		if groups == nil {
			groups = map[string]passwordGroup{}
		}
		change(groups)
		return nil
	})
}
