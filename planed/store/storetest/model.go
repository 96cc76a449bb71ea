package storetest

import (
	"errors"
	"testing"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// modelBox is what the model knows about one machine.
type modelBox struct {
	box      *Box
	inst     secret.Digest
	secrets  []secret.Text // one secret per generation, starting at 1; the last is staged or current
	current  int
	proven   bool
	deleted  bool
	lastSeen time.Time
}

func (m *modelBox) want(gen int) machinecred.Validity {
	switch {
	case gen > len(m.secrets), gen < m.current-machinecred.MaxSuperseded:
		return machinecred.Unknown
	case m.deleted:
		return machinecred.Revoked
	case gen == m.current:
		return machinecred.Current
	case gen == m.current+1:
		return machinecred.Next
	}
	return machinecred.Behind
}

// model runs random operations, crashes and reopenings on a store and on a simple model, and compares them.
// Acknowledged changes must never be lost.
func model(t *testing.T, fresh func(t *testing.T) Fixture) { // R20, R23
	rapid.Check(t, func(rt *rapid.T) {
		f := fresh(t)
		s := f.Open(t)
		defer func() { s.Close() }()

		var boxes []*modelBox
		now := Base
		pick := func(rt *rapid.T) *modelBox {
			if len(boxes) == 0 {
				rt.Skip("no machine")
			}
			return rapid.SampledFrom(boxes).Draw(rt, "machine")
		}

		rt.Repeat(map[string]func(*rapid.T){
			"admit": func(rt *rapid.T) {
				m := &modelBox{inst: secret.New("").Digest(), secrets: []secret.Text{secret.New("fm_")}, current: 1}
				a, err := s.Admit(t.Context(), machine.Admission{By: Owner, Installation: m.inst, CredentialDigest: m.secrets[0].Digest()}, now)
				if err != nil || a.Outcome != machinecred.AdmitNew {
					rt.Fatal(a, err)
				}
				m.box = &Box{ID: a.Row.ID, Instance: "a", Body: Running()}
				boxes = append(boxes, m)
			},
			"admit again": func(rt *rapid.T) {
				m := pick(rt)
				if m.deleted {
					return
				}

				next := secret.New("fm_")
				a, err := s.Admit(t.Context(), machine.Admission{By: Owner, Installation: m.inst, CredentialDigest: next.Digest()}, now)
				switch {
				case err != nil || a.Row.ID != m.box.ID:
					rt.Fatal(a, err)
				case m.proven && a.Outcome != machinecred.AdmitInUse, !m.proven && a.Outcome != machinecred.AdmitReplaced:
					rt.Fatal(a.Outcome)
				case !m.proven:
					m.secrets = []secret.Text{next}
				}
			},
			"check": func(rt *rapid.T) {
				m := pick(rt)
				gen := rapid.IntRange(1, len(m.secrets)).Draw(rt, "generation")
				now = now.Add(time.Second)

				m.box.Body = Running()
				if rapid.Bool().Draw(rt, "blocked") {
					m.box.Body = Running("disk_floor")
				}

				out := m.box.send(t, s, m.secrets[gen-1], now)
				if out.Validity != m.want(gen) {
					rt.Fatalf("generation %d of %d: standing %d, want %d", gen, m.current, out.Validity, m.want(gen))
				}

				switch out.Validity {
				case machinecred.Next:
					m.current++
					m.proven, m.lastSeen = true, now
				case machinecred.Current:
					m.proven, m.lastSeen = true, now
				}
			},
			"rotate": func(rt *rapid.T) {
				m := pick(rt)
				next := secret.New("fm_")
				did, err := s.StageRotation(t.Context(), store.CredentialRotation{Machine: m.box.ID, Presented: machine.Bearer(m.secrets[m.current-1].Digest()),
					NewGeneration: int64(m.current + 1), NewSecretDigest: next.Digest(), At: now})
				if err != nil || did.PresentedValidity != m.want(m.current) || did.Staged == m.deleted {
					rt.Fatal(did, err)
				}
				if !m.deleted {
					m.proven = true
					m.secrets = append(m.secrets[:m.current:m.current], next)
				}
			},
			"delete": func(rt *rapid.T) {
				m := pick(rt)
				_, err := s.EditMachine(t.Context(), m.box.ID, store.MachineChange{By: Owner, At: now, Delete: true})
				var gone *store.MachineDeletedError
				if m.deleted != errors.As(err, &gone) || (!m.deleted && err != nil) {
					rt.Fatal(err)
				}
				m.deleted = true
			},
			"reopen": func(rt *rapid.T) {
				if rapid.Bool().Draw(rt, "crash") {
					f.Crash(t, s)
				} else if err := s.Close(); err != nil {
					rt.Fatal(err)
				}

				s = f.Open(t)
				for _, m := range boxes {
					m.box.Instance += "x" // act as a restarted agent, because the store lost the latest sequence number
					if len(m.box.Instance) > 30 {
						m.box.Instance = "a"
					}
				}
			},
			"": func(rt *rapid.T) {
				for _, m := range boxes {
					r, err := s.Machine(t.Context(), m.box.ID)
					switch {
					case m.deleted:
						if _, ok := errors.AsType[*store.MachineDeletedError](err); !ok {
							rt.Fatal(err)
						}
					case err != nil:
						rt.Fatal(err)
					case r.Credential.Generation != int64(m.current) || r.Credential.EverAccepted != m.proven:
						rt.Fatalf("%+v, model %+v", r.Credential, m)
					}
				}
			},
		})

		clean(t, s)
	})
}
