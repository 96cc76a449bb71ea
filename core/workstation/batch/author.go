package batch

import (
	"cmp"
	"maps"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// setAuthorEnvVar sets wire.AuthorEnvVar in each order whose command was written by a key other than the signing key, as
// in a retry of a colleague's batch.
//
// It does nothing if the signing key is limited to specific commands. Such a key may not set variables, and can only
// sign commands that it could have written itself.
func (p *Plan) setAuthorEnvVar(pending []*PendingOrder) error {
	team := p.client.Plane.Team()
	if !team.Mode().HasChain() {
		return nil
	}

	public, err := p.client.SigningKey.PublicKey()
	if err != nil {
		return err
	}

	own := ssh.FingerprintSHA256(public)
	if _, key := team.KeyHolder(own); key != nil && !mayRunAnyCommand(team, own) {
		return nil
	}

	for _, po := range pending {
		if author := po.job.AuthorFingerprint; author != "" && author != own {
			env := map[string]wire.Exact{}
			maps.Copy(env, po.plaintextOrder.Env)
			env[wire.AuthorEnvVar] = wire.Exact(author)
			po.plaintextOrder.Env = env
		}
	}

	return nil
}

// authorFingerprint returns the fingerprint of the key that wrote the record's command. That is the record's signer, unless the
// record is for a retry of someone else's command.
func (r *teamRecord) authorFingerprint() string {
	return cmp.Or(r.AuthorFingerprint, r.signerFingerprint)
}

// AuthorFingerprint returns the fingerprint of the key that wrote an order's command, or "" if the team has no record of it.
// Call FillSignerAndCommand with the order first.
func (t *TeamRecords) AuthorFingerprint(o wire.OrderRecord) string {
	if found := t.ofOrder(o); found != nil {
		return found.authorFingerprint()
	}
	return ""
}

// KeyMayRunCommand reports whether the team's record of an order shows that a key may run its command. It does not judge
// the machine. Call FillSignerAndCommand with the order first.
func (t *TeamRecords) KeyMayRunCommand(o wire.OrderRecord, key wire.Signer) bool {
	found := t.ofOrder(o)
	return found != nil && orderformat.CheckSignerLimits(key, found.sampleOrder()) == nil
}

// mayRunAnyCommand reports whether a key is in the team, and may run anything.
func mayRunAnyCommand(team *teamdir.View, fingerprint string) bool {
	_, key := team.KeyHolder(fingerprint)
	if key == nil {
		return false
	}
	signer, err := teamlist.ParseSignerLine(key.SignerLine)
	return err == nil && !signer.HasAllowlist()
}
