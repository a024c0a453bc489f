// A NestJS application that knows only RabbitMQ. It serves STOCK, and asks PRICES.

import "reflect-metadata";

import { Controller, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import {
  ClientProxyFactory,
  EventPattern,
  MessagePattern,
  RpcException,
  Transport,
} from "@nestjs/microservices";
import { lastValueFrom } from "rxjs";

const { BROKER, PRICES, STOCK } = process.env;
const rabbit = (queue) => ({ transport: Transport.RMQ, options: { urls: [BROKER], queue } });

class Stock {
  count({ sku }) {
    if (sku === "unknown") throw new RpcException("there is no such article");
    return { sku, count: 3 };
  }

  restocked({ sku }) {
    console.log(`restocked ${sku}`);
  }
}

// JavaScript has no syntax for these decorators.
function decorate(decorator, name) {
  decorator(Stock.prototype, name, Object.getOwnPropertyDescriptor(Stock.prototype, name));
}
decorate(MessagePattern("stock.count"), "count");
decorate(EventPattern("stock.restocked"), "restocked");
Controller()(Stock);

function App() {}
Module({ controllers: [Stock] })(App);

await (await NestFactory.createMicroservice(App, rabbit(STOCK))).listen();

const prices = ClientProxyFactory.create(rabbit(PRICES));
await lastValueFrom(prices.emit("price.changed", { sku: "a" }));
for (const sku of ["a", "unknown"]) {
  await lastValueFrom(prices.send("price.get", { sku })).then(
    (reply) => console.log(`reply ${JSON.stringify(reply)}`),
    (error) => console.log(`error ${error}`),
  );
}
