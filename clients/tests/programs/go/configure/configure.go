// Makes the call ACTION, register, subscribe or update, with the SETTINGS of a SERVICE, like configure.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	"messagehub"
)

func main() {
	var settings map[string]any
	if err := json.Unmarshal([]byte(os.Getenv("SETTINGS")), &settings); err != nil {
		log.Fatal(err)
	}

	err := configure(context.Background(), os.Getenv("SERVICE"), settings)

	var problem *messagehub.Problem
	if errors.Is(err, messagehub.ErrNotAccepted) && errors.As(err, &problem) {
		fmt.Print("refused:")
		for _, field := range problem.Errors {
			fmt.Print(" ", field.Pointer)
		}
	} else if err != nil {
		log.Fatal(err)
	}
}

func configure(ctx context.Context, service string, settings map[string]any) error {
	if os.Getenv("ACTION") == "register" {
		return client(service).Register(ctx, messagehub.Registration{Pull: true, Settings: settings})
	}
	if os.Getenv("ACTION") == "subscribe" {
		subscription := messagehub.Subscription{MessageTypes: []string{"*"}}
		return client(service).Subscribe(ctx, service+"-events", subscription)
	}
	return client("operator").UpdateService(ctx, service, settings)
}

func client(service string) *messagehub.Client {
	hub, err := messagehub.NewClient(messagehub.Config{Service: service})
	if err != nil {
		log.Fatal(err)
	}
	return hub
}
