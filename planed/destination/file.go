package destination

import (
	"encoding/json"
	"errors"
	"fmt"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
)

const (
	// MaxCount limits the destinations, because each searches the store several times in a round.
	MaxCount     = 250
	maxFileBytes = 8 << 20
)

// record is a Destination in the file, which is a JSON array.
type record struct {
	For           string `json:"for"`
	Webhook       string `json:"webhook,omitempty"`
	WebhookFormat string `json:"webhook_format,omitempty"`
	MailTo        string `json:"mail_to,omitempty"`
	MailFrom      string `json:"mail_from,omitempty"`
	SMTPURL       string `json:"smtp,omitempty"`
	Netrc         string `json:"netrc,omitempty"`
}

// Load reads a file of destinations. Its errors quote no secret.
func Load(path string) ([]Destination, error) {
	text, err := textfile.ReadDecoded(path, maxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("cannot read the notification destinations: %w", err)
	}

	all, err := decode(text)
	if err != nil {
		return nil, fmt.Errorf("cannot read the notification destinations in %s: %w", path, err)
	}
	return all, nil
}

func decode(text []byte) ([]Destination, error) {
	var records []record
	if json.Unmarshal(text, &records) != nil {
		return nil, errors.New("expected a JSON array of destinations")
	}
	if len(records) > MaxCount {
		return nil, fmt.Errorf("a plane can have at most %d destinations", MaxCount)
	}

	var all []Destination
	seen := map[string]bool{}
	for i, r := range records {
		d, err := r.parse()
		if err != nil {
			return nil, fmt.Errorf("destination %d: %w", i+1, err)
		}
		if seen[d.Selector()] {
			return nil, fmt.Errorf("%s has two destinations", d.Selector())
		}

		seen[d.Selector()] = true
		all = append(all, d)
	}

	return all, nil
}

func (r record) parse() (Destination, error) {
	labels, err := ParseLabels(r.For)
	if err != nil {
		return Destination{}, errors.New(`"for" must be a selector such as customer=b`)
	}

	d := Destination{
		Labels:  labels,
		Webhook: secret.FromString(r.Webhook), WebhookFormat: r.WebhookFormat,
		MailTo: r.MailTo, MailFrom: r.MailFrom, SMTPURL: r.SMTPURL, Netrc: secret.FromString(r.Netrc),
	}
	isWebhook := !d.Webhook.Empty() && d.MailTo == ""
	isMail := d.Webhook.Empty() && d.MailTo != "" && d.MailFrom != "" && d.SMTPURL != ""
	if !isWebhook && !isMail {
		return Destination{}, errors.New(`expected either "webhook", or "mail_to" with "mail_from" and "smtp"`)
	}

	return d, nil
}

// Encode returns the content of the file, including the secrets. It fails if Load would reject that content.
func Encode(all []Destination) ([]byte, error) {
	var records []record
	for _, d := range all {
		records = append(records, record{
			For:     d.Selector(),
			Webhook: d.Webhook.Reveal(), WebhookFormat: d.WebhookFormat,
			MailTo: d.MailTo, MailFrom: d.MailFrom, SMTPURL: d.SMTPURL, Netrc: d.Netrc.Reveal(),
		})
	}

	text, err := json.MarshalIndent(records, "", "  ")
	if err != nil {
		return nil, err
	}
	if len(text) >= maxFileBytes {
		return nil, fmt.Errorf("the destinations take more than %d MiB", maxFileBytes>>20)
	}

	_, err = decode(text)
	return append(text, '\n'), err
}
