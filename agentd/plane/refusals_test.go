package plane

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// cannedPlane gives one response to every request.
type cannedPlane struct {
	status int
	body   string
	bearer string // of the last request
}

func (p *cannedPlane) RoundTrip(r *http.Request) (*http.Response, error) {
	p.bearer = r.Header.Get("Authorization")
	return &http.Response{StatusCode: p.status, Body: io.NopCloser(strings.NewReader(p.body))}, nil
}

func (p *cannedPlane) client() *Client {
	return NewWithTransport(p, credential.PlaneConfig{URL: "https://plane.example"}, nil)
}

func TestResponseMustMatchRequest(t *testing.T) { // R20, R22, R26, R27
	const valid = `{"machine": "m_1", "generation": 2, "joined": true, "kind": "gate", "version": 3}`
	own := credential.Credential{MachineID: "m_1"}
	for _, c := range []struct{ from, to, refused string }{
		{"", "", ""},
		{"m_1", "m_2", "check certify rotate"},
		{"2", "1", "rotate"},
		{"true", "false", "rotate"},
		{"gate", "url", "material"},
		{"3", "4", "material"},
	} {
		client := (&cannedPlane{status: http.StatusOK, body: strings.Replace(valid, c.from, c.to, 1)}).client()
		errs := map[string]error{}
		_, errs["check"] = client.CheckIn(t.Context(), own, mark, []byte("{}"))
		_, errs["certify"] = client.RequestCertificate(t.Context(), own, wire.CertificateRequest{})
		_, _, errs["material"] = client.FetchMaterial(t.Context(), own, "gate", 3)
		errs["rotate"] = client.RegisterNextSecret(t.Context(), own, wire.RotateRequest{NewGeneration: 2, Join: new(wire.Joining)})
		for call, err := range errs {
			if (err != nil) != strings.Contains(c.refused, call) {
				t.Errorf("%s with %q instead of %q: got %v", call, c.to, c.from, err)
			}
		}
	}
}

func TestRefusalCountsOnlyWithItsStatus(t *testing.T) { // R22
	for code, own := range map[string]int{wire.CodeUnauthorized: 401, wire.CodeBehind: 409, wire.CodeRevoked: 410} {
		for _, status := range []int{401, 403, 409, 410, 500, 503} {
			if got := parseRefusal(status, nil, fmt.Appendf(nil, `{"error": {"code": %q}}`, code)); (got.Code == code) != (status == own) {
				t.Errorf("%s with status %d: got code %q", code, status, got.Code)
			}
		}
		if got := parseRefusal(own, nil, []byte("<html>")); got.Code != "" {
			t.Errorf("captive portal with status %d: got code %q", own, got.Code)
		}
	}
}

func TestCheckInWithCertificateOmitsBearerToken(t *testing.T) { // R27
	for _, mutual := range []bool{false, true} {
		p := &cannedPlane{status: http.StatusOK, body: `{"machine": "m_1"}`}
		client := p.client()
		client.usesMutualTLS = mutual
		_, err := client.CheckIn(t.Context(), credential.Credential{MachineID: "m_1"}, mark, []byte("{}"))
		if err != nil || (p.bearer == "") != mutual {
			t.Errorf("mutual %t: sent %q, error %v", mutual, p.bearer, err)
		}
	}
}
