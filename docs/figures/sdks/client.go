// Sends from CALLERS callers, or consumes if there are none, like client.py.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"messagehub"
)

type order struct {
	ID    string `json:"id"`
	Lines []struct {
		ID       string `json:"id"`
		SKU      string `json:"sku"`
		Title    string `json:"title"`
		Quantity int    `json:"quantity"`
		Price    struct {
			Amount   float64 `json:"amount"`
			Currency string  `json:"currency"`
		} `json:"price"`
		Status    string `json:"status"`
		UpdatedAt string `json:"updated_at"`
	} `json:"lines"`
}

var (
	name = os.Getenv("NAME")
	done atomic.Int64
)

func main() {
	hub := must(messagehub.NewClient(messagehub.Config{Service: name, URL: os.Getenv("URL")}))
	var contents []order
	check(json.Unmarshal(must(os.ReadFile(os.Getenv("CONTENTS"))), &contents))

	callers := must(strconv.Atoi(os.Getenv("CALLERS")))
	for first := range callers {
		go send(hub, contents, first)
	}
	if callers == 0 {
		go consume(hub)
	}

	for range time.Tick(20 * time.Millisecond) {
		fmt.Println(done.Load())
	}
}

func send(hub *messagehub.Client, contents []order, first int) {
	for next := first; ; next++ {
		must(hub.Send(context.Background(), name, "order", contents[next%len(contents)]))
		done.Add(1)
	}
}

func consume(hub *messagehub.Client) {
	receiver := must(messagehub.NewReceiver(messagehub.ReceiverConfig{}))
	messagehub.Handle(receiver, "order", func(context.Context, messagehub.Message[order]) error {
		done.Add(1)
		return nil
	})
	check(hub.Consume(context.Background(), receiver, messagehub.ConsumerConfig{}))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
