package machinecred

import (
	"testing"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/secret"
)

// machine simulates agentd (R20, R21). Its fields are the secrets on the machine's disk. The method order() lists
// them in the order in which agentd tries them.
type machine struct {
	previous, current, next secret.Text // next is on the disk, but the machine has not yet seen the row accept it
}

func (m *machine) order() []secret.Text {
	var o []secret.Text
	for _, s := range []secret.Text{m.next, m.current, m.previous} {
		if !s.Empty() {
			o = append(o, s)
		}
	}
	return o
}

func (m *machine) accepted(s secret.Text) {
	if !m.next.Empty() && s == m.next {
		m.previous, m.current, m.next = m.current, m.next, secret.Text{}
	}
}

// The test runs random sequences of rotations, uses, lost requests and answers,
// delayed duplicates, lost staged files, and restores of a backup that is one
// generation old. After each step, the row must accept a secret that is on the
// disk.
func TestMachineIsNeverLockedOutWithBearer(t *testing.T) { // R20, R21
	rapid.Check(t, func(t *rapid.T) {
		first := secret.New("fm_")
		row := NewRow(first.Digest())
		m := machine{current: first}
		backup := row
		var late []struct {
			by, d secret.Digest
			gen   int64
		}

		// present sends one request. If answered is true, the machine gets the answer.
		present := func(s secret.Text, answered bool) Validity {
			st, _ := row.RecordSecretUse(s.Digest())
			if answered && (st == Current || st == Next) {
				m.accepted(s)
			}
			return st
		}

		getIn := func(t *rapid.T) {
			for _, s := range m.order() {
				if st := present(s, true); st == Current || st == Next {
					if m.current != s && !m.current.Empty() && m.next.Empty() {
						// The row accepted an older secret, so the machine stages
						// its newest secret again.
						if _, err := row.StageSecret(row.Generation+1, m.current.Digest()); err != nil && err != ErrReused {
							t.Fatalf("the later digest is refused: %v", err)
						}
						m.next, m.current, m.previous = m.current, s, secret.Text{}
					}
					return
				}
			}

			t.Fatalf("locked out: row %+v", row)
		}

		t.Repeat(map[string]func(*rapid.T){
			"rotate": func(t *rapid.T) {
				if m.next.Empty() {
					m.next = secret.New("fm_")
				}

				st := present(m.current, true)
				if st != Current {
					return // m.current is not the row's current secret; getIn finds the one that is accepted
				}

				gen, d := row.Generation+1, m.next.Digest()
				if rapid.Bool().Draw(t, "request lost") {
					late = append(late, struct {
						by, d secret.Digest
						gen   int64
					}{m.current.Digest(), d, gen})
					return
				}

				if _, err := row.StageSecret(gen, d); err != nil {
					t.Fatalf("rotate: %v", err)
				}
				if changed, err := row.StageSecret(gen, d); changed || err != nil {
					t.Fatalf("the same request again: %v %v", changed, err)
				}
			},
			"use next": func(t *rapid.T) {
				if m.next.Empty() {
					return
				}
				if st := present(m.next, rapid.Bool().Draw(t, "answered")); st == Unknown {
					present(m.current, true)
				}
			},
			"use current": func(t *rapid.T) { present(m.current, true) },
			"late request": func(t *rapid.T) {
				if len(late) == 0 {
					return
				}
				l := late[0]
				late = late[1:]
				if st, _ := row.RecordSecretUse(l.by); st == Current || st == Next {
					row.StageSecret(l.gen, l.d)
				}
			},
			"staged file lost": func(t *rapid.T) {
				// Simulate the loss of the staged secret only if no delayed request is authenticated with it. Such a
				// request could still arrive and make the lost secret the current one.
				d, presented := m.next.Digest(), false
				for _, l := range late {
					presented = presented || l.by == d
				}
				if !m.next.Empty() && !presented && row.ClassifySecret(m.current.Digest()) == Current {
					m.next = secret.Text{}
				}
			},
			"backup": func(t *rapid.T) { backup = row },
			"restore": func(t *rapid.T) {
				if row.Generation-backup.Generation <= 1 && row.ClassifySecret(m.current.Digest()) == Current {
					row = backup
				}
			},
			"": getIn,
		})
	})
}

// The test compares every transition with a simple model: a list of all secrets and
// the number of the current one.
func TestRowMatchesModel(t *testing.T) { // R20
	rapid.Check(t, func(t *rapid.T) {
		secrets := []secret.Text{secret.New("fm_")} // by generation, from 1; the last one is the staged or the current one
		row := NewRow(secrets[0].Digest())
		current, staged, deleted := 1, false, false

		want := func(gen int) Validity {
			switch {
			case gen > len(secrets), gen < current-MaxSuperseded:
				return Unknown
			case deleted:
				return Revoked
			case gen == current:
				return Current
			case gen == current+1:
				return Next
			}
			return Behind
		}

		t.Repeat(map[string]func(*rapid.T){
			"rotate": func(t *rapid.T) {
				if deleted {
					return
				}

				s := secret.New("fm_")
				changed, err := row.StageSecret(int64(current+1), s.Digest())
				if !changed || err != nil {
					t.Fatalf("StageSecret: got changed %v, error %v; want changed = true and no error", changed, err)
				}

				if staged {
					secrets[len(secrets)-1] = s
				} else {
					secrets, staged = append(secrets, s), true
				}
			},
			"rotate wrong": func(t *rapid.T) {
				gen := rapid.SampledFrom([]int{-1, 0, current, current + 2, current + 7}).Draw(t, "generation")
				if _, err := row.StageSecret(int64(gen), secret.New("").Digest()); err != ErrGeneration {
					t.Fatalf("StageSecret: got %v, want %v", err, ErrGeneration)
				}
				if _, err := row.StageSecret(int64(current+1), secret.Digest{}); err != ErrNoDigest {
					t.Fatalf("StageSecret: got %v, want %v", err, ErrNoDigest)
				}
			},
			"use": func(t *rapid.T) {
				gen := rapid.IntRange(1, len(secrets)).Draw(t, "generation")
				before := row
				st, changed := row.RecordSecretUse(secrets[gen-1].Digest())
				if st != want(gen) {
					t.Fatalf("generation %d: standing %d, want %d", gen, st, want(gen))
				}
				if changed == (before == row) {
					t.Fatal("changed is wrong")
				}

				if st == Next {
					current, staged = current+1, false
				}
			},
			"delete": func(t *rapid.T) {
				if rapid.IntRange(0, 20).Draw(t, "n") == 0 {
					row.MarkDeleted()
					deleted = true
				}
			},
			"": func(t *rapid.T) {
				if row.Generation != int64(current) || row.StagedSecret.IsZero() == staged {
					t.Fatalf("row %+v, model %d %v", row, current, staged)
				}
				if row.ClassifySecret(secret.New("fm_").Digest()) != Unknown || row.ClassifySecret(secret.Digest{}) != Unknown {
					t.Fatal("an unknown secret was accepted")
				}
			},
		})
	})
}

func TestAdmitKeepsProvenCredential(t *testing.T) { // R6, R23
	a, b, c := secret.New("fm_").Digest(), secret.New("fm_").Digest(), secret.New("fm_").Digest()
	row := NewRow(a)
	if got := row.Readmit(a); got != AdmitUnchanged {
		t.Errorf("Readmit: got %v, want %v", got, AdmitUnchanged)
	}

	if got := row.Readmit(b); got != AdmitReplaced || row.ClassifySecret(a) != Unknown || row.ClassifySecret(b) != Current || row.Generation != 1 {
		t.Errorf("Readmit: got %v, row %v; want the credential replaced at generation 1", got, row)
	}

	row.RecordSecretUse(b)
	if got := row.Readmit(c); got != AdmitInUse || row.ClassifySecret(c) != Unknown {
		t.Errorf("Readmit: got %v, row %v; want the proven credential kept", got, row)
	}

	if got := row.Readmit(b); got != AdmitUnchanged {
		t.Errorf("Readmit: got %v, want %v", got, AdmitUnchanged)
	}
}

func TestNobodyAcceptsNoSecret(t *testing.T) { // R24
	for _, d := range []secret.Digest{{}, (secret.Text{}).Digest(), secret.New("fm_").Digest()} {
		if st := UnknownRow.ClassifySecret(d); st != Unknown {
			t.Errorf("%v: ClassifySecret: got %d, want %v", d, st, Unknown)
		}
	}
}
