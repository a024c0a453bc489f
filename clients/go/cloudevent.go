package messagehub

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// A cloudEvent has the ce-* headers, without that prefix, of a push whose body is only the content.
type cloudEvent map[string]string

func cloudEventIn(header http.Header) cloudEvent {
	event := cloudEvent{}
	for name := range header {
		if attribute, ok := strings.CutPrefix(strings.ToLower(name), "ce-"); ok {
			event[attribute] = header.Get(name)
		}
	}
	return event
}

// signedText is what Hub-Signature covers.
func (e cloudEvent) signedText() []byte {
	var text []byte
	for _, attribute := range slices.Sorted(maps.Keys(e)) {
		text = fmt.Appendf(text, "ce-%s:%s\n", attribute, e[attribute])
	}
	return text
}

func (e cloudEvent) envelope() (Envelope, error) {
	values := map[string]string{}
	for attribute, escaped := range e {
		value, err := url.PathUnescape(escaped)
		if err != nil {
			return Envelope{}, fmt.Errorf("ce-%s: %w", attribute, err)
		}
		values[attribute] = value
	}

	attempt, err := strconv.Atoi(values["attempt"])
	envelope := Envelope{
		ID:            values["id"],
		Type:          values["type"],
		Sender:        values["source"],
		Target:        values["target"],
		Attempt:       attempt,
		OrderingKey:   values["orderingkey"],
		Tenant:        values["tenant"],
		Topic:         values["topic"],
		PublicationID: values["publicationid"],
	}
	err = errors.Join(err,
		envelope.CreatedAt.UnmarshalText([]byte(values["time"])),
		decodeJSON([]byte(cmp.Or(values["metadata"], "{}")), &envelope.Metadata))

	if name, ok := values["schedule"]; ok {
		envelope.Schedule = &ScheduleRun{Name: name}
		err = errors.Join(err, envelope.Schedule.ScheduledAt.UnmarshalText([]byte(values["scheduledat"])))
	}
	return envelope, err
}
