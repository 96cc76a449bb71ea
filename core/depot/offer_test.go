package depot

import (
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

var offerWithPatch = ArchiveOffer{ObjectLines: "mac /files.0?token=t\n", NextPatch: &ArchiveOffer{ObjectLines: "mac /patch-0\n", BaseSHA256: "digest"}}

func TestReleasedAgentsRequestSameURLWithPatch(t *testing.T) {
	_, objectURL, _ := strings.Cut(strings.TrimSuffix(string(offerWithPatch.encodeIndex()), "\n"), " ")
	request, err := http.NewRequest(http.MethodGet, "https://depot.example"+objectURL, nil)
	if err != nil || request.URL.RequestURI() != "/files.0?token=t" {
		t.Errorf("got %v, %v", request, err)
	}
}

func FuzzParseIndex(f *testing.F) {
	f.Add(offerWithPatch.encodeIndex())
	f.Add([]byte("mac /files.0#patch=damaged\n"))
	f.Fuzz(func(t *testing.T, index []byte) {
		offer := parseIndex(wire.OrderFiles{}, index)
		if again := parseIndex(wire.OrderFiles{}, offer.encodeIndex()); offer.NextPatch != nil && *again.NextPatch != *offer.NextPatch {
			t.Error("the patch has changed")
		}
	})
}
