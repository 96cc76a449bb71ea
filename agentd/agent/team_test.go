package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/agentd/authorizedkeys"
	"fleet.example/fleet/agentd/deadshare"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
)

func TestRemovalReachesAuthorizedKeysWhenHomeReturns(t *testing.T) { // R43, R49
	for name, isCurrent := range map[string]bool{"current list": true, "outdated list": false} {
		t.Run(name, func(t *testing.T) {
			a, _ := agentInTeam(t)
			a.Account.Home = t.TempDir()
			path := authorizedkeys.Path(a.Account.Home)
			os.Mkdir(filepath.Dir(path), 0o700)
			if err := os.WriteFile(path, []byte(signerfile.LoginsBegin+"\nformer key\n"+signerfile.LoginsEnd+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}

			pending := &pendingLogins{membership: new(teamlist.Membership)}
			if isCurrent {
				pending.membership = signers.ReadTeamChain(a.Dirs.Data)
			}
			a.pendingLogins.Store(pending)

			synctest.Test(t, func(t *testing.T) {
				returned := make(chan struct{})
				deadshare.Read(path, func(string) (struct{}, error) { return <-returned, nil })
				a.retryPendingLogins()
				if a.pendingLogins.Load() == nil {
					t.Error("the change was dropped while the home was dead")
				}

				close(returned)
				synctest.Wait()
				a.retryPendingLogins()
			})

			text, err := os.ReadFile(path)
			if err != nil || strings.Contains(string(text), "former key") == isCurrent || a.pendingLogins.Load() != nil {
				t.Errorf("got %q and error %v; want the key removed: %t, and nothing pending", text, err, isCurrent)
			}
		})
	}
}
