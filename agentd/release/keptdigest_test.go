package release

import (
	"os"
	"testing"

	"fleet.example/fleet/core/secret"
)

func TestKeptArchiveMustMatchItsDigest(t *testing.T) { // R53
	digest := secret.FromString("signed").Digest().Hex()
	for _, content := range []string{"signed", "altered"} {
		data := t.TempDir()
		if err := os.WriteFile(data+"/download", []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		ArchiveCacheIn(data).AddForAttempt("till", digest, data+"/download")
		file := ArchiveCacheIn(data).OpenVerified("till", digest)
		if (file != nil) != (content == "signed") {
			t.Errorf("%s: got opened %t", content, file != nil)
		}
		file.Close()
	}
}
