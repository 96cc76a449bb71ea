package install_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

var knownAddress = strings.Repeat("a1", 32) + ".age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

// waits lets a machine with the address knownAddress wait at the plane, and returns its long code.
func (p *joinPlane) waits() join.Code {
	p.t.Helper()
	code := join.NewCode()
	code.LookupPart = "ABCDEFGH"

	audienceKey, err := orderformat.ParseAudienceKey(knownAddress)
	if err != nil {
		p.t.Fatal(err)
	}

	sealed, err := code.SealAudienceKey(audienceKey)
	if err != nil {
		p.t.Fatal(err)
	}

	p.answer("POST "+wire.PathEnrollmentLook, http.StatusOK, wire.Enrollment{Schema: wire.SchemaEnrollment, Code: "ABCD-EFGH", SealedAudienceKey: sealed})
	return code
}

func (p *joinPlane) wantAddress(machine, want string) {
	p.t.Helper()
	got, err := p.state.MachineKeys().AudienceKey(machine)
	if err != nil || got.Value != want {
		p.t.Errorf("the stored address is %q, %v; want %q", got.Value, err, want)
	}
}

func TestApproveKeepsSecretPartFromPlane(t *testing.T) { // R7
	p := newJoinPlane(t)
	code := p.waits()
	id := wire.NewMachineID()

	p.mux.HandleFunc("POST "+wire.PathEnrollmentApprove, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if !bytes.HasPrefix(body, []byte(`{"code":"ABCDEFGH",`)) || bytes.Contains(body, []byte(code.SecretPart.Reveal())) {
			t.Errorf("the plane received %s", body)
		}
		clitest.AnswerJSON(w, wire.Enrolled{Schema: wire.SchemaEnrolled, Status: wire.AdmitNew, Machine: id})
	})

	p.fleet(0, "admitted", "approve", code.RevealGrouped(), "--yes")
	p.wantAddress(id, knownAddress)
}

func TestApproveReplacesNoKnownAddress(t *testing.T) { // R37
	p := newJoinPlane(t)
	vault := wire.NewMachineID()
	if err := p.state.MachineKeys().SaveAudienceKey(vault, localstate.AudienceKeyRecord{Value: "the address of the vault"}); err != nil {
		t.Fatal(err)
	}
	p.answer("POST "+wire.PathEnrollmentApprove, http.StatusOK, wire.Enrolled{Schema: wire.SchemaEnrolled, Status: wire.AdmitNew, Machine: vault})
	p.fleet(0, "belongs to another machine", "approve", p.waits().RevealGrouped(), "--yes")
	p.wantAddress(vault, "the address of the vault")
}

func TestApproveRefusesWrongSecretPart(t *testing.T) {
	p := newJoinPlane(t)
	code := p.waits()
	p.fleet(2, "invalid CODE", "approve", code.RevealGrouped()[:20], "--yes")
	code.SecretPart = join.NewCode().SecretPart
	p.fleet(9, "do not match", "approve", code.RevealGrouped(), "--yes")
}

func TestLongCodeNeedsMachinesKeyFromPlane(t *testing.T) {
	p := newJoinPlane(t)
	p.answer("POST "+wire.PathEnrollmentLook, http.StatusOK, wire.Enrollment{Schema: wire.SchemaEnrollment, Code: "ABCD-EFGH"})
	p.fleet(9, "fleet approve ABCD-EFGH\n", "approve", "ABCDEFGH"+join.NewCode().SecretPart.Reveal(), "--yes")
}
