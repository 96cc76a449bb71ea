package teamdir

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/teamlist"
)

func FuzzOnlyOwnKeyBackupCounts(f *testing.F) { // R46
	backupBy := func(seed byte, team string) (teamlist.SignedFile, string) {
		signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize)))
		if err != nil {
			f.Fatal(err)
		}
		v := &View{MemberList: List{Header: Header{TeamID: team}}, Chain: &ChainView{CurrentListPin: teamlist.Digest(fmt.Sprint(team, seed))}}
		file, err := SealAndSignKeyBackup(v, nil, memoryKey{signer})
		if err != nil {
			f.Fatal(err)
		}
		f.Add([]byte(file))
		return file, ssh.FingerprintSHA256(signer.PublicKey())
	}

	own, fingerprint := backupBy(1, "ours")
	backupBy(2, "ours")
	backupBy(1, "other")
	f.Add(bytes.Replace(own, []byte("ours1"), []byte("ours3"), 1))
	if VerifyKeyBackup(own, "ours", fingerprint) == nil {
		f.Fatal("the valid backup is refused")
	}

	f.Fuzz(func(t *testing.T, file []byte) {
		if got := VerifyKeyBackup(file, "ours", fingerprint); got != nil && got.ListPin != "ours1" {
			t.Errorf("accepted %+v", got)
		}
	})
}
