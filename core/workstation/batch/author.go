package batch

import (
	"cmp"
	"maps"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// nameAuthors adds wire.AuthorVariable to the orders whose work another key has written. A limited key can set no
// variable. It signs only work that it could have written, and so counts as the author.
func (p *Plan) nameAuthors(addressees []*Addressee) error {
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
	for _, a := range addressees {
		if author := a.job.Author; author != "" && author != own {
			env := map[string]wire.Exact{}
			maps.Copy(env, a.order.Env)
			env[wire.AuthorVariable] = wire.Exact(author)
			a.order.Env = env
		}
	}
	return nil
}

// author returns the fingerprint of the key that wrote the work of a record.
func (m *teamRecord) author() string { return cmp.Or(m.Author, m.key) }

// AuthorOf returns the fingerprint of the key that wrote the work of an order that Recall has seen, or "" without a record.
func (m *TeamRecords) AuthorOf(o wire.OrderRecord) string {
	if found := m.ofOrder(o); found != nil {
		return found.author()
	}
	return ""
}

// isUnconfined reports whether a key is in the team, and may run anything.
func isUnconfined(team *teamdir.View, fingerprint string) bool {
	_, key := team.Holder(fingerprint)
	if key == nil {
		return false
	}
	signer, err := teamlist.ParseKey(key.Line)
	return err == nil && !signer.Confined()
}
