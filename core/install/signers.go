package install

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/plugins/sdk"
)

// signers writes the machine's list of signer keys. The keys are sent over SSH, so that the plane cannot
// influence them (R37). If the existing list has only other people's keys, the returned note says whether that
// list was kept or replaced.
func (op *installer) signers(ctx context.Context) (note string, err error) {
	file := path.Join(op.inst.dirs.Data, place.SignersFile)
	keys := op.opts.StatementSigners
	if len(keys) == 0 {
		if op.env.PersonKey == "" {
			return "", nil
		}
		have, _, err := op.inst.remote.ReadFile(ctx, file, sdk.MaxRead) // 1 MiB, the same limit that agentd uses for this file
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("cannot read the signers: %w", err)
		}
		keys, note = newSigners(have, op.env.PersonKey, !op.secret.Empty())
		if keys == nil {
			return note, nil
		}
	}
	// Keys that may sign only orders were authorized by the old signers, so remove these keys when the signers are
	// replaced. Keep them if an already admitted machine is only getting the person's key as its first signer.
	if len(op.opts.StatementSigners) > 0 || !op.secret.Empty() {
		if _, err := op.inst.remote.WriteFile(ctx, path.Join(op.inst.dirs.Data, place.OrderSignersFile), []byte("\n"), 0o600, false); err != nil {
			return "", fmt.Errorf("cannot write the signers: %w", err)
		}
	}
	if _, err := op.inst.remote.WriteFile(ctx, file, keys, 0o600, false); err != nil {
		return "", fmt.Errorf("cannot write the signers: %w", err)
	}
	return note, nil
}

// newSigners returns the machine's new signer list, or nil to keep the current list in `have`. `own` is the
// public key of the person who runs the install.
//
// If this install admits the machine, the person becomes its owner. A list without the person's key must then
// come from a former owner, and is replaced. If the machine is already admitted, the list is kept, because the
// person may be repairing somebody else's machine.
func newSigners(have []byte, own string, admits bool) (keys []byte, note string) {
	keys = []byte(own + "\n")
	list, err := artifact.ParseSigners(have)
	if err == nil && len(list) == 0 {
		return keys, ""
	}
	if slices.ContainsFunc(list, func(k ssh.PublicKey) bool { return bytes.Equal(ssh.MarshalAuthorizedKey(k), keys) }) {
		return nil, ""
	}
	whose := list.String()
	if err != nil {
		whose = err.Error()
	}
	if admits {
		return keys, fmt.Sprintf("your key replaces the signers of the former owner (%s)", whose)
	}
	return nil, fmt.Sprintf("your key is not among the machine's signers (%s); to replace the signers, install with --signers FILE", whose)
}
