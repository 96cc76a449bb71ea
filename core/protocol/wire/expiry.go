package wire

import "time"

// Values of Expiry.Kind.
const (
	ExpiryCertificate  = "certificate"       // the file of planed serve --tls-cert
	ExpiryPages        = "pages_certificate" // the file of planed serve --pages-tls-cert
	ExpiryIntermediate = "intermediate"
	ExpiryRoot         = "root"
	ExpiryToken        = "token"
)

// JobExpiryNotice is how long before its end a job is warned of its token or key.
const JobExpiryNotice = 14 * 24 * time.Hour

// HeaderTokenEnds is in the answers to an automation token that is within JobExpiryNotice of its end, or has expired. Its value
// is that Token as JSON.
const HeaderTokenEnds = "Fleet-Token-Ends"

// HeaderRoots is in the requests of an automation token. It names the plane's own roots that the job trusts, as
// hints of package cahint separated by spaces.
const HeaderRoots = "Fleet-Roots"

// HeaderRootReplaced is in the response if HeaderRoots names only roots that the plane has replaced. It does not
// contain the new pin, which a job must not learn over a connection that the old root verifies.
const HeaderRootReplaced = "Fleet-Root-Replaced"

// Expiry is a certificate of the plane or a token that expires soon, or a certificate that has expired.
type Expiry struct {
	Kind      string `json:"kind"`           // what expires
	Name      string `json:"name,omitempty"` // the name of a token
	ExpiresAt Time   `json:"expires_at"`     // when it expires
	Expired   bool   `json:"expired"`        // true if it has already expired
}

// Summary returns one line for a person.
func (e Expiry) Summary() string {
	what := "the plane's " + e.Kind
	switch e.Kind {
	case ExpiryToken:
		what = "the token " + e.Name
	case ExpiryPages:
		what = "the certificate of the pages"
	}

	verb := " expires on "
	if e.Expired {
		verb = " expired on "
	}

	summary := what + verb + e.ExpiresAt.UTC().Format(time.DateOnly)
	if e.Kind == ExpiryIntermediate && !e.Expired { // afterward, no machine can connect to receive a new root
		summary += "; a lost root.key can be replaced only before then"
	}
	return summary
}
