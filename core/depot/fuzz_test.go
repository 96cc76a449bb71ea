package depot

import (
	"reflect"
	"testing"
	"time"

	"fleet.example/fleet/core/secret"
)

func FuzzParsePart(f *testing.F) {
	part := Part{Offset: 300}
	part.Add(false, []byte("out"))
	part.Add(true, []byte("err"))
	f.Add(part.Body())
	f.Add([]byte{0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, body []byte) {
		part, err := ParsePart(body)
		if err != nil {
			return
		}
		if again, err := ParsePart(part.Body()); err != nil || !reflect.DeepEqual(again, part) {
			t.Errorf("%v became %v, %v", part, again, err)
		}
	})
}

func FuzzCheckToken(f *testing.F) {
	key := secret.Of("the depot's secret")
	slot := SlotOf("audience", "machine", "order", time.Unix(1, 0))
	valid := roomOf(key, "100,200,SHA256:x,NONCE").Token(slot).Reveal()
	f.Add(valid)
	f.Add("9" + valid)
	f.Add(roomOf(key, "100,200,SHA256:x,NONCE").Secret().Reveal())
	f.Fuzz(func(t *testing.T, text string) {
		token := secret.Of(text)
		if _, accepted := CheckToken(key, token, slot.name); accepted != (token.Reveal() == valid) {
			t.Errorf("%q: accepted is %v", text, accepted)
		}
	})
}
