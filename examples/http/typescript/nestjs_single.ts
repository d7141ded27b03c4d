// A NestJS application with one protected route. POST /unprotected ignores the key.
import { Body, Controller, Module, Post, Req, UnauthorizedException, UseGuards, UseInterceptors } from '@nestjs/common';
import type { CanActivate } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import type { Request } from 'express';
import { captureBody, IdempotencyInterceptor, type Options } from 'pg-idempotency/nestjs';
import { customerOf } from './access.js';
import { placeOrder, pool } from './services.js';

type CustomerRequest = Request & { customer: string };

const authentication: CanActivate = {
  canActivate(context) {
    const req = context.switchToHttp().getRequest<CustomerRequest>();
    req.customer = customerOf(req.get('Authorization'));
    if (!req.customer) throw new UnauthorizedException();
    return true;
  },
};

const shared: Options = { pool, scope: (req) => req.customer };
const ordering = new IdempotencyInterceptor({ ...shared, mode: 'transaction' });

@Controller()
@UseGuards(authentication)
class ShopController {
  @Post('orders')
  @UseInterceptors(ordering)
  order(@Req() req: CustomerRequest, @Body('item') item: string) {
    return placeOrder(req.customer, item);
  }

  @Post('unprotected')
  unprotected(@Req() req: CustomerRequest, @Body('item') item: string) {
    return placeOrder(req.customer, item);
  }
}

@Module({ controllers: [ShopController] })
class ShopModule {}

export const app = await NestFactory.create(ShopModule, { logger: ['error'] });
app.use(captureBody);
