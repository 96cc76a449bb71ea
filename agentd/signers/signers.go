// Package signers keeps the public keys whose signatures this machine accepts (R37).
//
// There is one file for each wire.SignerKind. The keys in `signers` can sign orders, and statements that change the
// plane's URL or trust roots. The keys in `order-signers` can sign any order. Both kinds have the agent's account,
// because an order can do everything that the account can, and so change these files. The keys in `limited-signers`
// can sign only what their limits allow.
//
// # Invariants
//
//  1. An agent that knows no limits never accepts a limited key. It does not read `limited-signers`, and a change that
//     succeeds leaves each key in one file.
//  2. List never understates a right. If a crash or an older agent has left a key in several files, the widest right
//     counts, because an older agent would grant it.
//  3. A crash during a change leaves each key with its old rights, its new rights, or none.
//
// Every call rereads the files, so that a removed key is no longer accepted. Only commands that run on the machine
// itself change them, and the signed member lists of the machine's team (R49).
//
// # The audit log
//
// The audit log records each change as `machine.signers`, with up to 256 keys but without their limits.
package signers

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/agentd/statebackup"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

const (
	maxFile = signerfile.MaxSize
	maxKeys = 4096 // limit for each signers file
)

// signersFile is one of the three files.
type signersFile struct {
	name string
	kind wire.SignerKind
}

// signersFiles has the widest rights first.
var signersFiles = []signersFile{
	{agentpath.SignersFile, wire.SignerFull},
	{agentpath.OrderSignersFile, wire.SignerOrdersOnly},
	{agentpath.LimitedSignersFile, wire.SignerLimited},
}

// read returns the keys in the file. A line that a person has added can narrow its key further than the file does.
func (f signersFile) read(data string) ([]wire.Signer, error) {
	file := filepath.Join(data, f.name)
	b, err := durable.ReadPrivate(file, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	if f.kind == wire.SignerLimited && statebackup.HasBitFlip(file) { // the bit could widen a limit
		return nil, fmt.Errorf("cannot read the signers: %s is damaged", file)
	}

	keys, _, err := signerfile.Parse(b)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %s: %w", file, err)
	}

	for i, s := range keys {
		if f.kind == wire.SignerLimited && s.Limits == nil {
			return nil, fmt.Errorf("cannot read the signers: %s: the key %s has no limits", file, s.Fingerprint)
		}
		keys[i].OrdersOnly = s.OrdersOnly || f.kind != wire.SignerFull
	}

	return keys, nil
}

// format returns the content of the file for these keys.
func (f signersFile) format(keys []wire.Signer) ([]byte, error) {
	var text []byte
	for _, s := range keys {
		format := signerfile.Format
		if s.Kind() == wire.SignerOrdersOnly && f.kind == wire.SignerOrdersOnly {
			format = signerfile.FormatWithoutLimits
		}
		text = append(text, format([]wire.Signer{s})...)
	}

	switch {
	case len(keys) > maxKeys:
		return nil, fmt.Errorf("too many signers (limit %d)", maxKeys)
	case len(text) > maxFile: // read rejects a larger file, so even Remove could not shrink it again
		return nil, fmt.Errorf("the list of signers is too large (limit %d bytes)", maxFile)
	}

	return text, nil
}

func (f signersFile) write(data string, text []byte) error {
	if err := reserve.WriteFile(filepath.Join(data, f.name), text); err != nil {
		return fmt.Errorf("cannot write the signers: %w", err)
	}
	return nil
}

// List returns every key that the machine accepts, once. It includes the keys whose time has run out.
func List(data string) ([]wire.Signer, error) {
	keys, err := ListReadable(data)
	if err != nil {
		return nil, err
	}
	return keys, nil
}

// ListReadable is like List, but returns the keys of the other files along with the error about one. These keys have at most
// the rights that List would give them.
func ListReadable(data string) (distinct []wire.Signer, failure error) {
	var all []wire.Signer
	for _, l := range signersFiles {
		keys, err := l.read(data)
		if failure == nil {
			failure = err
		}
		all = append(all, keys...)
	}

	seen := map[string]bool{}
	for _, l := range signersFiles {
		for _, s := range signerfile.OfKind(all, l.kind) {
			if !seen[s.Fingerprint] {
				distinct = append(distinct, s)
			}
			seen[s.Fingerprint] = true
		}
	}

	return distinct, failure
}

// UnreadableFiles returns the names of the files that make List fail.
func UnreadableFiles(data string) (names []string) {
	for _, l := range signersFiles {
		if _, err := l.read(data); err != nil {
			names = append(names, l.name)
		}
	}
	return names
}

// SummarizeForCheckIn returns what the machine tells the plane about these signers.
func SummarizeForCheckIn(keys []wire.Signer) (fingerprints []string, kinds *wire.SignerKinds) {
	keys = slices.SortedFunc(slices.Values(keys), func(a, b wire.Signer) int { return strings.Compare(a.Fingerprint, b.Fingerprint) })
	kinds = &wire.SignerKinds{Incomplete: len(keys) > wire.MaxReportedSigners}
	for _, s := range keys[:min(len(keys), wire.MaxReportedSigners)] {
		fingerprints = append(fingerprints, s.Fingerprint)
		switch s.Kind() {
		case wire.SignerOrdersOnly:
			kinds.OrdersOnlyKeys = append(kinds.OrdersOnlyKeys, s.Fingerprint)
		case wire.SignerLimited:
			kinds.LimitedKeys = append(kinds.LimitedKeys, s.Fingerprint)
			kinds.AddExpiry(s.Fingerprint, s.Limits.ValidUntil)
		}
	}

	return fingerprints, kinds
}
