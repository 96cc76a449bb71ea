package depot

import (
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/secret"
)

func FuzzParsePart(f *testing.F) {
	part := OutputPart{Offset: 300}
	part.Add(false, []byte("out"))
	part.Add(true, []byte("err"))
	f.Add(part.Encode())
	f.Add([]byte{0, 0xff, 0xff, 0xff, 0xff, 0x0f})

	f.Fuzz(func(t *testing.T, body []byte) {
		part, err := ParseOutputPart(body)
		if err != nil {
			return
		}
		if again, err := ParseOutputPart(part.Encode()); err != nil || !reflect.DeepEqual(again, part) {
			t.Errorf("%v became %v, %v", part, again, err)
		}
	})
}

func FuzzCheckToken(f *testing.F) {
	key := secret.FromString("the depot's secret")
	slot := SlotOf("audience", "machine", "order", time.Unix(1, 0))
	valid := signReservation(key, "100,200,SHA256:x,NONCE").SlotWriteToken(slot).Reveal()
	f.Add(valid)
	f.Add("9" + valid)
	f.Add(signReservation(key, "100,200,SHA256:x,NONCE").Secret().Reveal())

	f.Fuzz(func(t *testing.T, text string) {
		token := secret.FromString(text)
		if _, accepted := CheckToken(key, token, slot.name); accepted != (token.Reveal() == valid) {
			t.Errorf("%q: accepted is %v", text, accepted)
		}
	})
}

func FuzzShelfListing(f *testing.F) {
	f.Add(`{"items":[{"name":"a/b"},{"name":"a/c"}]}`)
	f.Add(`{"items":[{"name":"a/b"}],"more":true}`)
	f.Add(`{"items":[{"name":"a/../b"}]}`)
	f.Add(`{"items":[{"name":"b"}]}`)
	f.Add(`{"more":true}`)
	var answer atomic.Pointer[string]

	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, *answer.Load()) }))
	f.Cleanup(server.Close)

	shelf := BuiltIn{Client: NewClient(server.URL, PinOf(server.Certificate()), Route{})}.Shelf("team")
	f.Fuzz(func(t *testing.T, text string) {
		answer.Store(&text)
		items, _ := shelf.List(t.Context(), "a/")
		for _, item := range items {
			if !strings.HasPrefix(item.Name, "a/") || CheckShelfName(item.Name) != nil {
				t.Errorf("the listing has %q", item.Name)
			}
		}
	})
}
