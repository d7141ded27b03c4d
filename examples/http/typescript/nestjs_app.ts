// NestJS on Express, with node-postgres.
import {
  Body, Controller, HttpException, Module, Post, Req, UnauthorizedException, UseGuards, UseInterceptors,
} from '@nestjs/common';
import type { CanActivate, OnApplicationShutdown } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import type { Request } from 'express';
import pg from 'pg';
import { attemptOf, captureBody, IdempotencyInterceptor, transactionOf } from 'pg-idempotency/nestjs';
import { sendInvitation } from './mail.js';
import { pay } from './payments/handler.js';
import { stopOnSigterm } from './shutdown.js';

type CustomerRequest = Request & { customer: string };

const pool = new pg.Pool();
const idempotent = new IdempotencyInterceptor({ pool, scope: (req) => req.customer, mode: 'transaction' });
const inviting = new IdempotencyInterceptor({
  pool, scope: (req) => req.customer, mode: 'attempt', operation: 'app:v1',
});
const charging = new IdempotencyInterceptor({
  pool, scope: (req) => req.customer, mode: 'attempt', operation: 'charge:v1', required: true,
});

// Stands in for real authentication: the bearer token is the customer's name.
const authentication: CanActivate = {
  canActivate(context) {
    const req = context.switchToHttp().getRequest<CustomerRequest>();
    req.customer = req.get('Authorization')?.replace('Bearer ', '') ?? '';
    if (!req.customer) throw new UnauthorizedException();
    return true;
  },
};

@Controller()
@UseGuards(authentication)
class ShopController {
  @Post('orders')
  @UseInterceptors(idempotent)
  async order(@Req() req: CustomerRequest, @Body('item') item: string) {
    const insert = 'INSERT INTO orders (customer, item) VALUES ($1, $2) RETURNING id';
    return (await transactionOf(req).query(insert, [req.customer, item])).rows[0];
  }

  @Post('invitations')
  @UseInterceptors(inviting)
  async invite(@Req() req: CustomerRequest, @Body('email') email: string) {
    const sql = 'INSERT INTO invitations (customer, email) VALUES ($1, $2) RETURNING id';
    const { rows } = await pool.query(sql, [req.customer, email]);
    await sendInvitation(email);
    return rows[0];
  }

  @Post('payments')
  @UseInterceptors(charging)
  async pay(@Req() req: CustomerRequest, @Body() payment: unknown) {
    const { status, body } = await pay(pool, attemptOf(req)!, req.customer, payment);
    if (status !== 201) throw new HttpException(body, status);
    return body;
  }
}

@Module({ controllers: [ShopController] })
class ShopModule implements OnApplicationShutdown {
  // Not onModuleDestroy, which NestJS calls before it waits for running requests.
  onApplicationShutdown() {
    return pool.end();
  }
}

if (process.argv[1] === import.meta.filename) {
  const app = await NestFactory.create(ShopModule);
  app.use(captureBody);
  await app.listen(Number(process.env.PORT ?? 8000), '127.0.0.1');
  stopOnSigterm(app.getHttpServer(), () => app.close()); // Instead of enableShutdownHooks().
}

export { authentication, pool, ShopModule };
