package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// installSigners writes the machine's lists of signer keys. The keys are sent over SSH, so that the plane cannot
// influence them (R37). The returned note names the keys that were removed, or says why the lists were kept.
func (op *installer) installSigners(ctx context.Context) (note string, err error) {
	if len(op.opts.ReplacementSigners) > 0 {
		return op.replaceSigners(ctx, op.opts.ReplacementSigners)
	}

	if op.env.TeamList != nil && !op.newCredential.Empty() {
		list, err := op.env.TeamList()
		if err != nil {
			return "", err
		}
		return op.installTeamSigners(ctx, *list)
	}

	if op.env.LoginPublicKey == "" {
		return "", nil
	}

	have, err := op.readDataFile(ctx, agentpath.SignersFile)
	if err != nil {
		return "", err
	}

	admits := !op.newCredential.Empty()
	keys, note := defaultSignerList(have, op.env.LoginPublicKey, admits)
	if keys == nil {
		return note, nil
	}

	// The former signers have added the narrowed keys, so these go with them. They stay if an admitted machine only
	// gets its first signer.
	if !admits {
		return op.addFirstSigner(ctx, keys)
	}

	narrowed := op.readSignerFiles(ctx, agentpath.OrderSignersFile, agentpath.LimitedSignersFile)
	if len(narrowed) > 0 {
		note = strings.TrimPrefix(note+"; removed the signers "+signerfile.DescribeFingerprints(narrowed), "; ")
	}

	return note, op.writeSigners(ctx, keys, nil, nil)
}

// installTeamSigners gives a new machine the team's signers, and the person's key if the team does not know it.
func (op *installer) installTeamSigners(ctx context.Context, list signerfile.TeamList) (note string, err error) {
	keys := slices.Clone(list.Signers)
	own, _, _ := signerfile.Parse([]byte(op.env.LoginPublicKey)) // without a login, there is no key
	for _, key := range own {
		if _, listed := signerfile.Find(keys, key.Fingerprint); !listed && !slices.Contains(list.RemovedFingerprints, key.Fingerprint) {
			keys = append(keys, key)
		}
	}

	if note, err = op.replaceSigners(ctx, keys); err != nil {
		return "", err
	}

	list.ReplaceOtherChain = true // the signers of a former team have just been replaced
	// agentd records the list, and writes authorized_keys. An older agent lacks the command.
	res, err := op.inst.RemoteShell.RunScript(ctx, withSecretStdin(hostshell.Script{Args: []string{op.inst.Dirs.Data, op.activation.TargetVersion},
		Body: `exec "$1/versions/$2/agentd" signers sync --data "$1"`}, list.Format()))
	if err != nil || res.ExitCode == 0 || res.ExitCode == fault.Usage {
		return note, err
	}

	failure := fault.Of(steps.AgentdError(res))
	if res.ExitCode == fault.Refused && op.hasAcceptedList(ctx, list) { // only a former key in authorized_keys is left
		return strings.TrimPrefix(note+"; warning: "+failure.Msg, "; "), nil
	}

	return "", fmt.Errorf("cannot send the team's member list to the machine: %w", failure)
}

// hasAcceptedList reports whether the machine has accepted the list.
func (op *installer) hasAcceptedList(ctx context.Context, list signerfile.TeamList) bool {
	text, _ := op.readDataFile(ctx, agentpath.TeamListNumberFile) // a file that cannot be read has no record
	var records map[string]signerfile.LastSeenList
	return json.Unmarshal(text, &records) == nil && records[list.TeamID].VersionNumber == list.Version
}

// addFirstSigner gives the person's key all rights on a machine without a full signer, unless somebody has narrowed it.
func (op *installer) addFirstSigner(ctx context.Context, own []byte) (note string, err error) {
	narrowed := op.readSignerFiles(ctx, agentpath.OrderSignersFile, agentpath.LimitedSignersFile)
	if slices.ContainsFunc(narrowed, func(s wire.Signer) bool { return s.PublicKey == op.env.LoginPublicKey }) {
		return "your key keeps its limits; to give it full access, use fleet signers add", nil
	}
	return "", op.writeSignerFile(ctx, agentpath.SignersFile, own)
}

// replaceSigners makes the keys the machine's only signers.
func (op *installer) replaceSigners(ctx context.Context, keys []wire.Signer) (note string, err error) {
	have := op.readSignerFiles(ctx, agentpath.SignersFile, agentpath.OrderSignersFile, agentpath.LimitedSignersFile)
	dropped := slices.DeleteFunc(have, func(s wire.Signer) bool {
		_, stays := signerfile.Find(keys, s.Fingerprint)
		return stays
	})

	var notes []string
	if len(dropped) > 0 {
		notes = append(notes, "removed the signers that are not in the member list: "+signerfile.DescribeFingerprints(dropped))
	}

	full := signerfile.FormatWithoutLimits(signerfile.OfKind(keys, wire.SignerFull))
	ordersOnly := signerfile.FormatWithoutLimits(signerfile.OfKind(keys, wire.SignerOrdersOnly))
	limited := signerfile.Format(signerfile.OfKind(keys, wire.SignerLimited))
	if err := op.writeSigners(ctx, full, ordersOnly, limited); err != nil {
		return "", err
	}

	// This also makes a running agent report the change. An older agent lacks the command.
	res, err := op.inst.RemoteShell.RunScript(ctx, hostshell.Script{Args: []string{op.inst.Dirs.Data, op.activation.TargetVersion},
		Body: `exec "$1/versions/$2/agentd" signers report --data "$1"`})
	if err != nil {
		return "", err
	}
	if res.ExitCode == fault.Usage && len(limited) > 0 {
		notes = append(notes, "this agent is too old to support limited keys, and rejects their orders until it is updated")
	}

	return strings.Join(notes, "; "), nil
}

func (op *installer) readDataFile(ctx context.Context, name string) ([]byte, error) {
	text, _, err := op.inst.RemoteShell.ReadFile(ctx, path.Join(op.inst.Dirs.Data, name), sdk.MaxRead) // 1 MiB, as for agentd
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	return text, nil
}

// readSignerFiles returns the keys in the machine's files with these names. It skips a damaged file, which an install must be
// able to replace.
func (op *installer) readSignerFiles(ctx context.Context, names ...string) (all []wire.Signer) {
	for _, name := range names {
		text, _ := op.readDataFile(ctx, name)
		keys, _, _ := signerfile.Parse(text)
		for _, s := range keys {
			s.OrdersOnly = s.OrdersOnly || name != agentpath.SignersFile
			all = append(all, s)
		}
	}
	return all
}

// writeSigners replaces the three lists.
func (op *installer) writeSigners(ctx context.Context, full, ordersOnly, limited []byte) error {
	if err := op.writeSignerFile(ctx, agentpath.LimitedSignersFile, limited); err != nil {
		return err
	}
	if err := op.writeSignerFile(ctx, agentpath.OrderSignersFile, ordersOnly); err != nil {
		return err
	}
	return op.writeSignerFile(ctx, agentpath.SignersFile, full)
}

func (op *installer) writeSignerFile(ctx context.Context, name string, text []byte) error {
	if len(text) == 0 {
		text = []byte("\n")
	}
	if _, err := op.inst.RemoteShell.WriteFile(ctx, path.Join(op.inst.Dirs.Data, name), text, 0o600, false); err != nil {
		return fmt.Errorf("cannot write the signers: %w", err)
	}
	return nil
}

// defaultSignerList returns the machine's new signer list, or nil to keep the current list in `have`. `own` is the
// public key of the person who runs the install.
//
// If this install admits the machine, the person becomes its owner. A list without the person's key must then
// come from a former owner, and is replaced. If the machine is already admitted, the list is kept, because the
// person may be repairing somebody else's machine.
func defaultSignerList(have []byte, own string, admits bool) (keys []byte, note string) {
	keys = []byte(own + "\n")
	list, _, err := signerfile.Parse(have)
	if err == nil && len(list) == 0 {
		return keys, ""
	}
	if slices.ContainsFunc(list, func(s wire.Signer) bool { return s.PublicKey == own }) {
		return nil, ""
	}

	whose := signerfile.DescribeFingerprints(list)
	if err != nil {
		whose = err.Error()
	}
	if admits {
		return keys, fmt.Sprintf("your key replaces the previous owner's signers (%s)", whose)
	}

	return nil, fmt.Sprintf("your key is not one of the machine's signers (%s); to replace the signers, install with --signers FILE", whose)
}
