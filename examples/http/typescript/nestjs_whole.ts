// A NestJS application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import {
  Body, Controller, ForbiddenException, HttpException, Module, Post, Req, UnauthorizedException,
  UseGuards, UseInterceptors,
} from '@nestjs/common';
import type { CanActivate, ExecutionContext, NestInterceptor } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import type { NextFunction, Request } from 'express';
import { afterCommit, attemptOf, captureBody, IdempotencyInterceptor, type Options } from 'pg-idempotency/nestjs';
import { customerOf, readOnly, suspended } from './access.js';
import { pay } from './payments/handler.js';
import { checkCode, enqueuePacking, invite, placeOrder, pool } from './services.js';

type CustomerRequest = Request & { customer: string };

const requestOf = (context: ExecutionContext) => context.switchToHttp().getRequest<CustomerRequest>();

const authentication: CanActivate = {
  canActivate(context) {
    const req = requestOf(context);
    req.customer = customerOf(req.get('Authorization'));
    if (!req.customer) throw new UnauthorizedException();
    return true;
  },
};

const isActive: CanActivate = { canActivate: (context) => !suspended.has(requestOf(context).customer) };

const mayEdit: NestInterceptor = {
  intercept(context, next) {
    if (readOnly.has(requestOf(context).customer)) throw new ForbiddenException();
    return next.handle();
  },
};

const shared: Options = { pool, scope: (req) => req.customer };
const inviting = new IdempotencyInterceptor({ ...shared, mode: 'attempt', operation: 'app:v1' });
const charging = new IdempotencyInterceptor({ ...shared, mode: 'attempt', operation: 'charge:v1', required: true });

@Controller()
@UseGuards(authentication)
class ShopController {
  @Post('orders')
  @UseGuards(isActive)
  @UseInterceptors(mayEdit)
  async order(@Req() req: CustomerRequest, @Body('item') item: string) {
    const order = await placeOrder(req.customer, item);
    afterCommit(req, () => enqueuePacking(order.id));
    return order;
  }

  @Post('tokens')
  async createToken(@Req() req: CustomerRequest, @Body('code') code: string) {
    if (!(await checkCode(req.customer, code))) throw new UnauthorizedException();
    return { token: randomUUID() };
  }

  @Post('invitations')
  @UseInterceptors(inviting)
  invite(@Req() req: CustomerRequest, @Body('email') email: string) {
    return invite(req.customer, email);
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
class ShopModule {}

export const app = await NestFactory.create(ShopModule, { logger: ['error'] });

if (process.env.TEST_KEYS) {
  app.use((req: Request, _res: unknown, next: NextFunction) => {
    req.headers['idempotency-key'] ??= crypto.randomUUID();
    next();
  });
}

const EXEMPT = ['/tokens', '/invitations', '/payments'];
app.use(captureBody);
app.useGlobalInterceptors(new IdempotencyInterceptor({
  ...shared, mode: 'transaction', exempt: (req) => EXEMPT.includes(req.route.path),
}));
