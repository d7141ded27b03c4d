// A NestJS application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import {
  Body, Controller, ForbiddenException, HttpException, Module, Param, Patch, Post, Req, UnauthorizedException,
  UseGuards, UseInterceptors,
} from '@nestjs/common';
import type { CanActivate, ExecutionContext, NestInterceptor } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import type { Request } from 'express';
import { attemptOf, captureBody, IdempotencyInterceptor, type Options } from 'pg-idempotency/nestjs';
import { customerOf, readOnly, suspended } from './access.js';
import { changeOrder, pool } from './orders.js';
import { pay } from './payments/handler.js';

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

const shared: Options = { pool, scope: (req) => req.customer, mode: 'attempt' };
const charging = new IdempotencyInterceptor({
  ...shared, operation: 'charge:v1', required: true,
});

@Controller()
@UseGuards(authentication)
class ShopController {
  @Patch('orders/:id')
  @UseGuards(isActive)
  @UseInterceptors(mayEdit)
  change(@Req() req: CustomerRequest, @Param('id') id: string, @Body('item') item: string) {
    return changeOrder(req.customer, id, item);
  }

  @Post('tokens')
  createToken() {
    return { token: randomUUID() };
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

app.use(captureBody);
app.useGlobalInterceptors(new IdempotencyInterceptor({
  ...shared, operation: 'app:v1',
  exempt: (req) => ['/tokens', '/payments'].includes(req.route.path),
}));
