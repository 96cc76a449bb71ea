package depot

import (
	"cmp"
	"path"
	"regexp"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
)

// locationOptions name a depot on the command line.
type locationOptions struct {
	url, pin         string
	endpoint, region string
}

func (opts *locationOptions) flags() command.Flags {
	return command.Flags{
		command.String(&opts.pin, "pin", "", "accept only the certificate with this `PIN`, which fleet depot serve prints"),
		command.String(&opts.endpoint, "endpoint", "", "the https:// `URL` of the S3 server (default: AWS_ENDPOINT_URL, the profile's endpoint, or AWS)"),
		command.String(&opts.region, "region", "", "the bucket's `REGION` (default: AWS_REGION, the profile's region, or us-east-1)"),
	}
}

func (opts *locationOptions) location(getenv func(string) string) (location depot.Location, err error) {
	if bucket, isBucket := strings.CutPrefix(opts.url, "s3://"); isBucket {
		return opts.bucketLocation(bucket, getenv)
	}
	if opts.endpoint != "" || opts.region != "" {
		return location, fault.Usagef("--endpoint and --region need s3://BUCKET")
	}
	if location.URL, err = depot.ParseURL(opts.url); err != nil {
		return location, fault.Usagef("%w", err)
	}

	if location.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return location, fault.Usagef("cannot use --pin: %w", err).WithHint("fleet depot serve prints the pin when it starts")
	}

	return location, nil
}

// bucketLocation returns the depot location for BUCKET[/PREFIX].
func (opts *locationOptions) bucketLocation(name string, getenv func(string) string) (location depot.Location, err error) {
	location.Bucket, location.Prefix, _ = strings.Cut(strings.TrimSuffix(name, "/"), "/")
	location.Region = cmp.Or(opts.region, s3.Region(getenv))
	plain, _ := regexp.MatchString(`^[\w-][\w.-]*(/[\w-][\w.-]*)*/?$`, name)
	if !plain {
		return location, fault.Usagef("the bucket name and each part of the prefix may contain only letters, digits, '.', '_' and '-'")
	}

	if location.URL, err = depot.ParseURL(cmp.Or(opts.endpoint, s3.Endpoint(getenv), "https://s3.amazonaws.com")); err != nil {
		if opts.endpoint == "" {
			return location, fault.Usagef("cannot use the endpoint from AWS_ENDPOINT_URL or the AWS profile: %w", err).
				WithHint("specify another endpoint with --endpoint")
		}
		return location, fault.Usagef("cannot use --endpoint: %w", err)
	}

	if opts.pin == "" {
		return location, nil
	}
	if location.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return location, fault.Usagef("cannot use --pin: %w", err)
	}

	return location, nil
}

// locationArgs is the inverse of locationOptions.location.
func locationArgs(location depot.Location) []string {
	args := []string{location.URL}
	if location.Bucket != "" {
		args = []string{"s3://" + path.Join(location.Bucket, location.Prefix), "--endpoint", location.URL, "--region", location.Region}
	}
	if location.Pin != "" {
		args = append(args, "--pin", location.Pin)
	}
	return args
}

// isSameDepot reports whether two locations hold the same data. A built-in depot keeps its pin when its URL changes.
func isSameDepot(a, b depot.Location) bool {
	if a.Bucket == "" && b.Bucket == "" {
		return a.Pin == b.Pin
	}
	return a.URL == b.URL && a.Bucket == b.Bucket && a.Prefix == b.Prefix
}
