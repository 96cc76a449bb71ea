package install

import (
	"context"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/wire"
)

func (r *run) connect(ctx context.Context) (bool, string, error) {
	err := r.dial(ctx, &r.o.Confirm)
	if err != nil {
		return false, "", err
	}
	return false, r.config.String(), nil
}

// dial connects to r.o.Host. If confirm is nil, the keys of all jump hosts must already be pinned.
func (r *run) dial(ctx context.Context, confirm *ssh.Confirmation) (err error) {
	if r.conn, err = r.Connect(ctx, r.o.Host, r.o.SSH, confirm); err != nil {
		return err
	}
	r.config, r.doc.HostKey, r.doc.Matched.Account = r.conn.Config, keyDoc(r.conn.SeenKey()), true
	return nil
}

func (r *run) hostKey(ctx context.Context) (bool, string, error) {
	if r.conn.Pinned {
		r.doc.Matched.HostKey = true
		return true, "pinned", nil
	}
	by, err := r.Decide(ctx, r.conn.SeenKey(), r.o.Confirm)
	if err != nil {
		return false, "", err
	}
	if err := r.conn.Confirm(ctx, by); err != nil {
		return false, "", err
	}
	r.doc.Matched.HostKey = true
	return false, "confirmed by " + by, nil
}

// keyDoc converts a host key and its supporting evidence, such as a known_hosts match, for --json output.
func keyDoc(m hostkey.SeenKey) *wire.HostKey {
	k := hostkey.Plain(m.Key)
	d := &wire.HostKey{Type: k.Type(), Fingerprint: gossh.FingerprintSHA256(k), Evidence: []wire.KeyEvidence{}}
	for _, e := range m.Evidence {
		d.Evidence = append(d.Evidence, wire.KeyEvidence{Kind: e.Kind, File: e.File, Line: e.Line, Expected: e.Expected})
	}
	return d
}

// jumpDoc describes a jump host, its key and how the key was confirmed, for --json output.
func jumpDoc(m hostkey.SeenKey, by string, err error) wire.JumpHost {
	d := wire.JumpHost{Host: m.Host, HostKey: keyDoc(m), Confirmed: by}
	switch {
	case err != nil:
		d.Confirmed = ""
	case by == "":
		d.Confirmed = "pinned"
	}
	return d
}
