package signers

import (
	"crypto/rsa"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// rsaLine returns a public key of 4,096 bits. It has no private key, which would take seconds to find.
func rsaLine(i int) string {
	modulus := new(big.Int).SetBit(big.NewInt(int64(2*i+1)), 4095, 1)
	return signerfile.FullAccessSigner(must(ssh.NewPublicKey(&rsa.PublicKey{N: modulus, E: 65537}))).PublicKey
}

func TestMachineSleepsThroughLongChain(t *testing.T) { // R49
	for name, test := range map[string]struct {
		lists, keys int
		line        func(int) string
	}{
		"1,000 lists with ten keys":  {1000, 10 - 4, func(i int) string { return person(fmt.Sprint(i)).key().PublicKey }},
		"100 lists with 50 RSA keys": {100, 50, rsaLine},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			start := newCheckout()
			c := start.edit(dana, adding(thief)).edit(dana, func(r *teamlist.Roster) {
				for i := range test.keys {
					r.Members = append(r.Members, teamlist.Member{Name: fmt.Sprint("p", i), Keys: []string{test.line(i)}})
				}
			})

			for len(c.lists) < test.lists-2 {
				c = c.edit(dana, func(*teamlist.Roster) {})
			}

			c = c.edit(dana, removing(thief)).edit(dana, removing(mo))
			end := c.inForce()
			known := start.head().Digest

			hasEnd := func(t *testing.T, m *teamMachine) {
				t.Helper()
				have := must(List(m.data))
				if ReadTeamChain(m.data).CurrentList.Digest != end.CurrentList.Digest || len(have) != len(end.Keys) || hasKey(have, mo.key().Fingerprint) {
					t.Errorf("the machine has %d signers, and list %d", len(have), ReadTeamChain(m.data).CurrentList.VersionNumber)
				}
				if size := must(os.Stat(filepath.Join(m.data, agentpath.TeamChainFile))).Size(); size > signerfile.MaxSize {
					t.Errorf("the machine stores %d bytes", size)
				}
			}

			t.Run("by orders", func(t *testing.T) {
				m := newChainMachine(t, start)
				m.gets(end.UpdateSince(end.CurrentList.Digest), true, teamlist.ErrGap)
				for _, step := range end.StepUpdates(known, wire.MaxOrderText) {
					if size := len(step.Format()); size > wire.MaxSealedOrder {
						t.Fatalf("a step has %d bytes", size)
					}
					m.gets(step, false, nil)
					m.hasFull(dana, ada, mo)
				}
				m.gets(end.UpdateSince(end.CurrentList.Digest), false, nil)
				hasEnd(t, m)
			})

			t.Run("over SSH", func(t *testing.T) {
				m := newChainMachine(t, start)
				route := end.UpdatesToSend(known)
				for _, u := range route {
					m.hasFull(dana, ada, mo)
					m.syncs(must(signerfile.ParseTeamList(end.TeamListWithUpdate(u).Format())), nil)
				}
				hasEnd(t, m)
			})

			t.Run("from the pin", func(t *testing.T) {
				m := newChainMachine(t, c)
				hasEnd(t, m)
				m.gets(start.inForce().UpdateSince(""), true, nil)
				hasEnd(t, m)
				following := must(teamlist.SignList(teamlist.List{TeamAgeKey: end.CurrentList.TeamAgeKey, Roster: end.CurrentList.Roster}, dana, end.CurrentList))
				m.gets(teamlist.Update{FirstListDigest: known, HeadDigest: following.Digest, Lists: []teamlist.SignedFile{following.File}}, false, nil)
				if ReadTeamChain(m.data).CurrentList.Digest != following.Digest {
					t.Error("the machine does not follow the next list")
				}
			})
		})
	}
}

func TestStepsDoNotBringBackAdminTakenOffMachine(t *testing.T) { // R49
	start := newCheckout()
	m := newChainMachine(t, start)
	must(Remove(m.data, []string{ada.key().Fingerprint}, 1))
	promote := func(r *teamlist.Roster) { r.Member(string(thief)).Admin = true }
	end := start.edit(ada, adding(thief)).edit(ada, promote).edit(thief, adding(zed)).inForce()
	for _, u := range slices.Concat(end.StepUpdates(start.head().Digest, 0), []teamlist.Update{end.UpdateSince(end.CurrentList.Digest)}) {
		m.gets(u, false, nil)
	}
	m.hasFull(dana, mo)
}
