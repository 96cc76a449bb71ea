package planeclient

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestPlaneSendsPeopleOnlyToItself(t *testing.T) {
	var link, code string
	c := client(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == wire.PathWebLinks {
			json.NewEncoder(w).Encode(wire.WebLink{Schema: wire.SchemaWebLink, SignInURL: link})
			return
		}
		json.NewEncoder(w).Encode(wire.EnrollAnswer{Code: code, ApprovalURL: link, ExpiresS: 600})
	})

	for _, x := range []struct{ link, path string }{
		{c.URL() + "/web/sign-in?link=fl_a%2Fb", "/web/sign-in?link=fl_a%2Fb"},
		{"https://other.example/approve", "/approve"},
		{"https://other.example//third.example/approve", "//third.example/approve"},
		{"//other.example/approve", "/approve"},
		{"javascript:alert(1)", ""},
		{".other.example/approve", ""},
		{"@other.example", ""},
		{":", ""},
		{"/approve?x=" + strings.Repeat("a", 3000), ""}, // no QR code can hold it
	} {
		link, code = x.link, "abcd efgh"
		l, err := c.CreateSignInLink(t.Context())
		if err != nil || l.SignInURL != c.URL()+x.path {
			t.Errorf("%s: the link is %s, %v", x.link, l.SignInURL, err)
		}
		a, err := c.Enroll(t.Context(), wire.EnrollRequest{})
		if err != nil || a.ApprovalURL != c.URL()+x.path || a.Code != "ABCD-EFGH" {
			t.Errorf("%s: the answer is %+v, %v", x.link, a, err)
		}
	}

	code = "ABCD-EFGH; reboot" // dangerous, because people paste `fleet approve CODE` into a shell
	if a, err := c.Enroll(t.Context(), wire.EnrollRequest{}); err == nil || !strings.Contains(err.Error(), "is not a plane") {
		t.Errorf(`Enroll: got %+v, error %v; want an error containing "is not a plane"`, a, err)
	}
}
