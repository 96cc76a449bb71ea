package s3

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/depot"
)

func TestPutsMatchLibrarysSignatures(t *testing.T) {
	env := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "a+b/c= ~"}
	for _, endpoint := range []string{"https://localhost", "https://127.0.0.1:443", "https://[::1]:9000"} {
		synctest.Test(t, func(t *testing.T) { // the clock stands still, and signing sends no request
			location := depot.Location{URL: endpoint, Bucket: "bucket", Prefix: "a/b", Region: "eu-central-1"}
			b, err := Open(location, depot.Route{}, func(name string) string { return env[name] })
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()

			reserved := &reservation{b, time.Now().Add(time.Hour)}
			o := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput, SequenceNumber: depot.MaxOutputPuts - 1}
			grant, err := reserved.presignedPutsGrant(o.Slot, []string{o.Stream})
			if err != nil {
				t.Fatal(err)
			}
			want, err := b.signer.PresignedPutObject(t.Context(), location.Bucket, b.slotKeyPrefix()+o.Name(), reserved.urlLifetime())
			if err != nil {
				t.Fatal(err)
			}

			got := fmt.Sprintf("%x", grant.PresignedPuts.SignaturesByStream[o.Stream][o.SequenceNumber*sha256.Size:])
			if got != want.Query().Get(depot.S3SignatureParameter) {
				t.Errorf("got the signature %s for %s, want %s", got, grant.PresignedPuts.Query, want)
			}
		})
	}
}
