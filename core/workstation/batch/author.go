package batch

import (
	"cmp"
	"maps"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// nameAuthors sets wire.AuthorEnvVar in each order whose command was written by a key other than the signing key, as
// in a retry of a colleague's batch.
//
// It does nothing if the signing key is limited to specific commands. Such a key may not set variables, and can only
// sign commands that it could have written itself.
func (p *Plan) nameAuthors(pending []*PendingOrder) error {
	team := p.by.Plane.Team()
	if !team.Mode().HasChain() {
		return nil
	}

	public, err := p.by.Key.PublicKey()
	if err != nil {
		return err
	}

	own := ssh.FingerprintSHA256(public)
	if _, key := team.Holder(own); key != nil && !isUnconfined(team, own) {
		return nil
	}

	for _, po := range pending {
		if author := po.job.Author; author != "" && author != own {
			env := map[string]wire.Exact{}
			maps.Copy(env, po.order.Env)
			env[wire.AuthorEnvVar] = wire.Exact(author)
			po.order.Env = env
		}
	}

	return nil
}

// author returns the fingerprint of the key that wrote the record's command. That is the record's signer, unless the
// record is for a retry of someone else's command.
func (m *teamRecord) author() string { return cmp.Or(m.Author, m.key) }

// AuthorOf returns the fingerprint of the key that wrote an order's command, or "" if the team has no record of it.
// Call Recall with the order first.
func (m *TeamRecords) AuthorOf(o wire.OrderRecord) string {
	if found := m.ofOrder(o); found != nil {
		return found.author()
	}
	return ""
}

// IsWithinLimits reports whether the team's record of an order shows that a key may run its command. It does not judge
// the machine. Call Recall with the order first.
func (m *TeamRecords) IsWithinLimits(o wire.OrderRecord, key wire.Signer) bool {
	found := m.ofOrder(o)
	return found != nil && order.CheckLimits(key, found.sample()) == nil
}

// isUnconfined reports whether a key is in the team, and may run anything.
func isUnconfined(team *teamdir.View, fingerprint string) bool {
	_, key := team.Holder(fingerprint)
	if key == nil {
		return false
	}
	signer, err := teamlist.ParseKey(key.Line)
	return err == nil && !signer.HasAllowlist()
}
